"""The commands of the plugin, with their options. `scheduler.kubectl.cli` lists them, and `calls` has what they share."""
