"""Passes the devices, the quota and the queue position of a service's replica to the gang that replaces it."""

from dataclasses import replace

from scheduler.gang import events, machine_state
from scheduler.gang.constraints import separate_roles
from scheduler.gang.handlers import gang_starts
from scheduler.gang.queries import exclusions, placing, replicas
from scheduler.gang.reservations import followed_gangs
from scheduler.model import gangs
from scheduler.placement import placements


def predecessor(state: machine_state.MachineState, event: events.GangSubmitted) -> gangs.Gang | None:
    """Return the gang that `event.instead_of` names, if it is a replica of the submitted gang's service."""
    name, replica = event.instead_of, event.gang.replica
    if not (name and replica and replica.service):
        return None
    entry = state.held[name] if name in state.held else state.queue.waiting.get(name)
    old = entry.gang if entry else state.records.hidden_gang(name)
    return old if old and old.replica and old.replica.service == replica.service else None


def hand_over(state: machine_state.MachineState, event: events.GangSubmitted, old: gangs.Gang, now: float) -> None:
    """Replace `old` with the submitted gang, which starts ahead of the queue if `old` had devices and it fits.

    A gang that needs more than its predecessor inherits no position, and no exemption from reservations.
    """
    gang, name = event.gang, old.name
    inherits = gang.tenant == old.tenant and state.ledger.need(gang) <= state.ledger.need(old)
    before = state.held[name] if name in state.held else state.queue.waiting.get(name)
    number, since = state.records.take_number(event.queued_us), now - event.waited_s
    if inherits and before is not None:
        number, since = before.number, state.records.submitted(name, since)
    holders = state.records.hidden_holders(name)
    grants = state.held[name].placement.grants if name in state.held else state.foreign.taken_by(holders)
    # Reservations treat it as they treat a running gang that replaces its pods.
    as_running = replace(placing.restricted_request(state, replace(gang, name=name), gone=(name,)), name=gang.name)

    state.forget_hidden(name)
    state.records.forget(name)
    state.queue.remove(name)
    if name in state.held:
        state.release(name)
    state.records.set_estimate(gang.name, event.lasts_s)
    state.admit(gang, number, since)
    entry = state.queue.waiting.get(gang.name)
    if entry is None or not grants:
        return
    if not (state.ledger.allows(gang) if inherits else exclusions.quota_allows(state, entry)):
        return

    asked = state.ledger.restricted(as_running) if inherits else placing.restricted_request(state, gang, entry.key)
    in_place = _in_place(state, gang, asked, state.capacity.nodes_of(grants))
    found = [each for each in (placing.place(state, entry), in_place) if isinstance(each, placements.Placement)]
    if found:
        # Free devices are there sooner, but that is not worth the service's last replica in another zone.
        gang_starts.start(state, entry, max(found, key=lambda each: replicas.redundancy(state, each)), now)


def _in_place(
    state: machine_state.MachineState, gang: gangs.Gang, asked: gangs.Gang, nodes: list[str]
) -> placements.Placement | None:
    """Place a gang on its predecessor's nodes, as they will be when the terminating pods are gone."""
    fleet = state.scoring.topology
    confined = gangs.closed_to(followed_gangs.with_followers(asked, fleet), set(fleet.row).difference(nodes))
    answer = separate_roles.place(state.search.on(state.capacity.open_soon(gang)), confined, state.held)
    if not isinstance(answer, placements.Placement):
        return None
    return followed_gangs.leaders(gang, answer, state.scoring, state.tiers)
