"""Listed API objects as fleet, gangs and usage, without a control loop or a writer: every namespace counts as managed."""
