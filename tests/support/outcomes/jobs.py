"""The commands of the table of outcomes: each routine job that buys or deletes HSMs, and the two monitors."""

from collections.abc import Callable
from dataclasses import dataclass

from support.outcomes.faults import CHECK, CURED, DURING, LATER, MOMENTS, PLANNED, STATUS

from hsmctl.aws.cluster import HsmState

STATUS_LINE = "status orders"
PARK_LINE = "cluster scale orders --to 0 --allow-outage night"


def scheduled_check(site):
    return "sync check orders" + " --require-keys" * site.shape.has_login


@dataclass(frozen=True)
class Job:
    line: Callable
    """Takes the `Site`, like the next two."""
    is_done: Callable = lambda site: True
    asks_for: Callable = lambda site: 0
    """How many HSMs it is meant to buy."""
    fits: Callable = lambda shape: True
    moments: tuple[str, ...] = (DURING, CURED, LATER)
    """Only a job that waits before a deletion meets a fault after its plan."""
    orders: bool = False
    grows: bool = False
    repairs: bool = False
    has_spare: bool = False
    empties_zone: bool = False
    parks: bool = False
    begins_parked: bool = False


def _size(site):
    return len(site.shape.zones)


def _present_ids(site):
    states = site.cloud.states(site.cluster.cluster_id)
    return [hsm_id for hsm_id, state in states.items() if state is not HsmState.DELETE_IN_PROGRESS]


def _is_target_gone(site):
    return site.faulty not in _present_ids(site)


def _has_no_key_store(shape):
    """A key store forbids parking, whatever else is wrong."""
    return not shape.has_key_store


def _small_cluster(site):
    return " --allow-outage small" if _size(site) == 1 else ""


def _on_target(verb, options=lambda site: ""):
    return lambda site: f"hsm {verb} {site.faulty} --update-clients{options(site)}"


JOBS = {
    "grow": Job(
        lambda site: f"cluster scale orders --to {_size(site) + 1} --update-clients",
        is_done=lambda site: len(_present_ids(site)) > _size(site),
        asks_for=lambda site: 1,
        orders=True,
        grows=True,
    ),
    "shrink": Job(
        lambda site: f"cluster scale orders --to {_size(site)} --update-clients{_small_cluster(site)}",
        is_done=lambda site: len(_present_ids(site)) <= _size(site),
        has_spare=True,
    ),
    "remove": Job(_on_target("remove", _small_cluster), is_done=_is_target_gone, has_spare=True),
    "empty an AZ": Job(
        lambda site: f"hsm remove {site.other} --update-clients",
        is_done=lambda site: site.other not in _present_ids(site),
        asks_for=lambda site: 1,  # to keep the second AZ
        fits=lambda shape: len({*shape.zones}) == 2,
        moments=(DURING,),
        has_spare=True,
        empties_zone=True,
    ),
    "replace": Job(
        _on_target("replace", _small_cluster),
        is_done=_is_target_gone,
        asks_for=lambda site: 1,
        moments=MOMENTS,
        orders=True,
    ),
    "repair": Job(
        _on_target("replace", lambda site: " --repair"),
        is_done=_is_target_gone,
        moments=(DURING, PLANNED),
        orders=True,
        repairs=True,
    ),
    "park": Job(
        lambda site: PARK_LINE,
        is_done=lambda site: not _present_ids(site),
        fits=_has_no_key_store,
        parks=True,
    ),
    "unpark": Job(
        lambda site: f"cluster scale orders --to {_size(site)}",
        is_done=lambda site: len(_present_ids(site)) >= _size(site),
        asks_for=_size,
        fits=_has_no_key_store,
        orders=True,
        parks=True,
        begins_parked=True,
    ),
    STATUS: Job(lambda site: STATUS_LINE),
    CHECK: Job(scheduled_check),
}
