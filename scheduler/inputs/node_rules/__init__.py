"""The rules that decide which nodes a pod may use, one per module. `framework` defines them and `registry` orders them."""
