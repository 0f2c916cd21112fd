"""The protobuf form of API objects, where JSON does not do."""
