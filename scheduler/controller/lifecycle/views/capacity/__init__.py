"""Works out which capacity or ResourceQuota a waiting gang lacks, and which nodes it could use."""
