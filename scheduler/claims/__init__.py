"""What claims ask for, in the terms of a plan, and the devices of a plan in the terms of claims."""
