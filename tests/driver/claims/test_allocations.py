"""The consumed amount decides what is a share, whichever scheduler allocated and on whichever version of Kubernetes."""

from dataclasses import replace
from typing import Any

import pytest

from dra_driver.claim_lifecycle import claims_api
from dra_driver.claims import allocated_claims, preparation, prepared_claims
from tests.driver import allocations, host
from tests.driver.allocations import MPS, Wanted
from tests.driver.claims.trays import IMEX, TRAY, prepared

EMPTY = prepared_claims.Checkpoint()

each_scheduler = pytest.mark.parametrize("allocate", [allocations.by_muster, allocations.by_kube_scheduler])
each_version = pytest.mark.parametrize("minor", allocations.MINORS)
with_shares = pytest.mark.parametrize("minor", [36, 37])


def decided(claim: dict[str, Any], checkpoint: Any = EMPTY, machine: Any = TRAY) -> prepared_claims.Claim:
    wanted = allocated_claims.read(claim, host.Claims().add(claim), host.DRIVER)
    return preparation.build_claim_record(wanted, machine, checkpoint)


@each_scheduler
@each_version
@pytest.mark.parametrize("config", [None, MPS], ids=["plain", "mps"])
async def test_whole_gpus_get_an_imex_channel_and_all_threads(
    make_node: Any, allocate: Any, minor: int, config: Any
) -> None:
    claim = await allocate(TRAY, minor, Wanted(2, config=config))
    assert ["shareID" in row for row in allocations.results(claim)] == [minor >= 36] * 2
    cdi = await prepared(make_node, claim)
    assert IMEX in cdi and "ACTIVE_THREAD_PERCENTAGE" not in cdi
    assert ("CUDA_MPS_PIPE_DIRECTORY" in cdi) == bool(config)


@each_scheduler
@with_shares
@pytest.mark.parametrize(("milli", "whole"), [(250, False), (999, False), (1000, True)])
async def test_the_amount_decides(make_node: Any, allocate: Any, minor: int, milli: int, whole: bool) -> None:
    claim = await allocate(TRAY, minor, Wanted(1, milli, MPS))
    cdi = await prepared(make_node, claim)
    assert (IMEX in cdi, "ACTIVE_THREAD_PERCENTAGE" not in cdi) == (whole, whole)
    entry = decided(claim)
    assert entry.mps.daemon == (entry.uid if whole else entry.devices[0].gpu_uuid)


@each_scheduler
@each_version
async def test_a_second_claim_for_a_whole_gpu_is_told_who_holds_it(allocate: Any, minor: int) -> None:
    first = decided(await allocate(TRAY, minor, Wanted(4, config=MPS)))
    with pytest.raises(preparation.DeviceError, match=f"is held by claim default/{first.name}"):
        decided(await allocate(TRAY, minor, Wanted(1), 2), EMPTY.having(first))
    with pytest.raises(preparation.DeviceError, match="is held by a claim of another namespace") as refused:
        decided(await allocate(TRAY, minor, Wanted(1), 2), EMPTY.having(replace(first, namespace="birch")))
    assert "birch" not in str(refused.value)


@pytest.mark.parametrize(("first", "second"), [(0, 250), (250, 0)])
async def test_a_whole_gpu_and_a_share_of_it_exclude_each_other(first: int, second: int) -> None:
    held = EMPTY.having(decided(await allocations.by_kube_scheduler(TRAY, 36, Wanted(1, first))))
    with pytest.raises(preparation.DeviceError, match="is held by claim default/claim-1"):
        decided(await allocations.by_kube_scheduler(TRAY, 36, Wanted(1, second), 2), held)


@each_scheduler
@each_version
async def test_a_whole_gpu_that_went_into_mig_mode_since_is_its_largest_partition(allocate: Any, minor: int) -> None:
    before = host.machine("dgx-a100")
    after = replace(before, gpus=tuple(replace(gpu, mig_enabled=True) for gpu in before.gpus))
    (device,) = decided(await allocate(before, minor, Wanted(1)), machine=after).devices
    assert device.partition.profile.startswith("7g.")


@pytest.mark.parametrize("milli", [0, 100])
async def test_admin_access_and_a_share_with_mps_leave_each_other_alone(milli: int) -> None:
    share = await allocations.by_kube_scheduler(TRAY, 36, Wanted(1, 500, MPS))
    monitor = await allocations.by_kube_scheduler(TRAY, 36, Wanted(1, milli, admin_access=True), 2)
    assert decided(monitor, EMPTY.having(decided(share))) == decided(monitor)
    assert decided(share, EMPTY.having(decided(monitor))) == decided(share)


@each_scheduler
@with_shares
@pytest.mark.parametrize("milli", [250, 1000])
async def test_the_status_of_a_claim_has_an_amount_only_for_a_share(allocate: Any, minor: int, milli: int) -> None:
    (held,) = decided(await allocate(TRAY, minor, Wanted(1, milli=milli))).devices
    assert claims_api._data(held, TRAY).get("milli") == (milli if milli < 1000 else None)
