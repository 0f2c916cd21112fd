"""The admission webhooks: `admission` changes new pods, the reviews validate objects, and `webhook` has the routes."""
