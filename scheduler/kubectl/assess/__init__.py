"""``kubectl muster assess``: what a cluster without Muster loses now, from a kubeconfig that can read or from a dump."""
