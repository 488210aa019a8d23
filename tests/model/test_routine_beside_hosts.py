"""Routine changes of HSMs need no override because one host is stopped, stale or pinned, or beside a key store."""

from contextlib import contextmanager

import pytest
from support.model.team import SECOND_HOST, Member, TrueHost, working_team
from support.model.timeline import HOUR, MINUTE
from support.sample_cluster import ZONES

from hsmctl.aws.key_store import KeyStore
from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended


def is_stopped(team, laptop):
    team.hosts[SECOND_HOST].faults.add("silent")


def is_stale(team, laptop):
    """It knows and uses only the last HSM."""
    host = team.hosts[SECOND_HOST]
    host.faults.add("no discovery")
    host.addresses = host.addresses[2:3]


def is_pinned(team, laptop):
    """It reaches only the second AZ, which has one HSM."""

    class PinnedHost(TrueHost):
        @property
        def open_ids(self):
            hsms = team.cloud.held[self.cluster.cluster_id].hsms
            return [hsm.hsm_id for hsm in hsms if hsm.zone == ZONES[1] and hsm.hsm_id in self.cluster.reached]

    host = team.hosts[SECOND_HOST]
    team.hosts[SECOND_HOST] = laptop.hosts[SECOND_HOST] = PinnedHost(
        host.cluster, host.addresses, {"no availability check"}
    )


def has_key_store(team, laptop):
    store = KeyStore(store_id="cks-1", name="store", cluster_id=team.orders.cluster_id, state="connected")
    laptop.estate.stores = (store,)


@contextmanager
def team_beside(neighbor):
    """Yield the team, and a function that runs a change which must pass."""
    with working_team(shares_state=False) as team:
        laptop = Member(team, "laptop")
        neighbor(team, laptop)

        def change(line, code=ExitCode.OK):
            ran = laptop.run(f"{line} --confirm {team.orders.cluster_id[-6:]}")
            assert ran.code == code, f"{line}\n{ran.out}{ran.err}"
            team.cloud.timeline.sleep(HOUR)

        yield team, change


def updates(neighbor):
    return "--update-clients" + " --allow-stale-clients stopped" * (neighbor is is_stopped)


NEIGHBORS = [is_stopped, is_stale, is_pinned, has_key_store]


@pytest.mark.parametrize("neighbor", NEIGHBORS)
@pytest.mark.parametrize(
    "job",
    [
        "cluster scale orders --to 4",
        "cluster scale orders --to 2",
        "hsm remove {0}",
        "hsm replace {0}",
        "hsm replace {1}",
    ],
)
def test_a_routine_job_passes(job, neighbor):
    with team_beside(neighbor) as (team, change):
        change(f"{job.format(*team.orders.hsms)} {updates(neighbor)}")


@pytest.mark.parametrize("neighbor", NEIGHBORS)
@pytest.mark.parametrize("place", [0, 1])
def test_a_repair_passes(place, neighbor):
    """It ends with the problem of a host that reaches neither the old HSM nor the new one."""
    code = ExitCode.PARTIAL if (neighbor, place) == (is_pinned, 0) else ExitCode.OK
    with team_beside(neighbor) as (team, change):
        dead_id = list(team.orders.hsms)[place]
        team.orders.set_dead(dead_id, is_dead=True)
        team.cloud.timeline.sleep(10 * MINUTE)
        change(f"hsm replace {dead_id} --repair --allow-last-copy dead {updates(neighbor)}", code)
        assert dead_id not in team.orders.hsms


@pytest.mark.parametrize("neighbor", [is_stopped, is_stale, is_pinned])
def test_twenty_nights_of_parking_keep_the_addresses(neighbor):
    with team_beside(neighbor) as (team, change):
        addresses = team.addresses(team.orders, team.orders.hsms)
        for _ in range(20):
            change("cluster scale orders --to 0 --allow-outage night")
            team.cloud.timeline.sleep(11 * HOUR)
            change("cluster scale orders --to 3")
            team.cloud.timeline.sleep(11 * HOUR)
        assert team.addresses(team.orders, team.orders.hsms) == addresses


@pytest.mark.parametrize("size", ["--to 3", "--per-az 1"])
def test_a_cluster_shrinks_back_to_the_hsms_that_a_firewall_admits(size):
    with team_beside(lambda *_: None) as (team, change):
        admitted_ids = {*team.orders.hsms}
        team.hosts[SECOND_HOST].is_blocked = lambda hsm_id: hsm_id not in admitted_ids
        change("cluster scale orders --per-az 2 --update-clients")
        change(f"cluster scale orders {size} --update-clients")
        assert {*team.orders.hsms} == admitted_ids
