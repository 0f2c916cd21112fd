"""What a pod's volumes, claims, affinity and topology spread require of nodes."""
