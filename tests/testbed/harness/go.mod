module muster.dev/testbed

go 1.27.0
