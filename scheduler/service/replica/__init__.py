"""The parts of one replica: election, terms, servers, and what the extender is answered."""
