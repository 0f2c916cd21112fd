"""What the console shows beyond the answers for `kubectl muster`: each device, the fleet's news, room for a gang."""
