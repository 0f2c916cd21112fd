"""The cluster cache: watched API objects, the inventory of nodes and devices, and which scheduler owns each device."""
