"""The sum of a pod's containers, against which the webhook checks a LimitRange."""

import pytest

from scheduler.common.http import extender_messages
from scheduler.endpoints.webhook.pod_rules import extended_requests

GPU = "nvidia.com/gpu"


def container(amount, **more):
    return extender_messages.Container(extender_messages.Resources(requests={GPU: amount}), **more)


@pytest.mark.parametrize("amount", ["-1", "x", "", "9" * 5000])
def test_amounts_that_make_no_sense_are_refused(amount):
    with pytest.raises(extender_messages.BadRequest, match=r"pod ml/w: nvidia\.com/gpu"):
        extended_requests.total("ml/w", [container(amount)], [], GPU)


def test_init_containers_count_by_their_largest_and_a_sidecar_beside_what_starts_after_it():
    main, large, sidecar = [container(1), container(2)], container(5), container(3, restart_policy="Always")
    for initial, gpus in (([], 3), ([large], 5), ([large, sidecar], 6), ([sidecar, large], 8)):
        assert extended_requests.total("ml/w", main, initial, GPU) == gpus * 1000
