"""`kubectl muster assess`: measure the GPU capacity wasted in a cluster without Muster, live or from a dump."""
