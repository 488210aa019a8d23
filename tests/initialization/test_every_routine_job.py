"""After each routine job, `posture diff` reports only that job, and what set the cluster up can be run again."""

from dataclasses import replace
from importlib.resources import files

import pytest
from support.routine.jobs import JOBS
from support.world import ACCOUNT, CLUSTER

pytestmark = pytest.mark.extended

PAGE = (files("hsmctl") / "manual" / "output.md").read_text()
LINES = PAGE.replace(" --crypto-user billing", "").splitlines()  # the token in memory has one owner
RECIPE = [line.removeprefix("ensure ") for line in LINES if line.startswith("ensure ")]
CHANGES = {
    "create a user": {"added user bob"},
    "create a user beside KMS": {"added user bob"},
    "delete a user": {"removed user ann"},
    "turn MFA on": {"changed user admin"},
    "turn MFA off": {"changed user b"},
    "set a quorum": {"changed user admin", "changed approvals user"},
    "a colleague has fewer passwords": {f"changed cluster {CLUSTER}"},
    "a colleague has no SSH": {f"changed cluster {CLUSTER}"},
    "change tags and retention": {f"changed cluster {CLUSTER}"},
    "a key store comes": {"added user kmsuser", "added KMS key store orders"},
    "a key store goes": {"removed KMS key store orders"},
}
"""What each job changes, beside the HSMs and clusters that come and go."""


def write_passphrase(world):
    path = world.folder / "ca.passphrase"
    path.touch(0o600)
    path.write_text("a long passphrase for the CA")


def clusters_and_hsms(world):
    clusters = [cluster for cluster in world.plane.held.values() if cluster.state != "deleted"]
    hsms = {f"HSM {hsm.hsm_id}" for cluster in clusters for hsm in cluster.hsms}
    return hsms | {f"cluster {cluster.cluster_id}" for cluster in clusters}


def reported_changes(world):
    """Of a second cluster, return only itself and its HSMs."""
    changes = world.type("posture diff -o json").document["data"]["changes"]
    return {
        f"{change['word']} {change['kind']} {change['name']}"
        for change in changes
        if change["scope"] in (ACCOUNT, CLUSTER) or change["kind"] in ("cluster", "HSM")
    }


@pytest.mark.parametrize("job", JOBS, ids=str)
def test_the_audit_and_the_second_run_respect_the_job(job, tmp_path):
    world = replace(job, before=(write_passphrase, *RECIPE, *job.before)).prepare(tmp_path)
    world.type("posture snapshot --baseline")
    before = clusters_and_hsms(world)
    job.do(world)
    world.clock.sleep(10)  # until then, a deleted key can truly differ
    after = clusters_and_hsms(world)
    came_or_went = {f"added {name}" for name in after - before} | {f"removed {name}" for name in before - after}
    assert reported_changes(world) == came_or_went | CHANGES.get(job.name, set())

    (tmp_path / "ca.key").unlink()  # it is kept offline
    assert RECIPE
    for line in RECIPE:
        is_parked = not world.orders.hsms
        ran = world.type(f"{line} -o json")
        assert ran.code == 0, f"{line}\n{ran.err}"
        assert ran.document["changed"] == is_parked, line

    world.clients.hosts["app1"] = world.clients.hosts["app1"][1:]  # so that it must plan its users and its check
    ran = world.type("cluster up orders --confirm orders")
    assert ran.code == 0, ran.err
    assert "found no differences" in ran.out
