"""The ways to meet a demand. Each makes a proposal, which `checks` tests. None starts or evicts a gang."""
