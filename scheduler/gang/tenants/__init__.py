"""The tree of tenants: what each may hold, what it holds, and whose turn it is to borrow."""
