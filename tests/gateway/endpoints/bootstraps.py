"""The addresses in the tests' configurations of Envoy, and the way to their parts."""

PLACES = {
    "listener": ("127.0.0.1", 8080),
    "workers": (("127.0.0.1", 9460), ("127.0.0.1", 9461)),
    "servers": (("10.0.0.1", 8000),),
    "picker": ("picker.ml", 9002),
    "pool": "ml/chat",
}


def manager(config):
    return config["static_resources"]["listeners"][0]["filter_chains"][0]["filters"][0]["typed_config"]


def route(config):
    return manager(config)["route_config"]["virtual_hosts"][0]["routes"][0]
