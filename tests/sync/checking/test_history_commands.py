"""Proves that checks are recorded and summarized, and that a new key counts as healing outside the lab."""

import hashlib
import json
import stat
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import ACCOUNT, CLUSTER, HSMS, World, aes, seed_keys

from hsmctl.base.conveniences import ORDINARY
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.sync.checking.checks import KnownTarget, SyncChecks
from hsmctl.sync.replicas.replica_check import ReplicaChecks
from hsmctl.sync.rules.checking.request import SyncRequest
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.verdict import SyncVerdict

GRACE = ORDINARY.replication_grace


def test_checks_are_listed_and_summed_up() -> None:
    world = World()
    assert hsmctl(world, "sync", "history").err == "no checks in this period\n"
    lost = world.keys[3]
    stories = (world.keys, [key for key in world.keys if key != lost], world.keys)
    for held in stories:
        world.tokens.held[HSMS[1]] = list(held)
        hsmctl(world, "sync", "check")
        world.clock.sleep(90)

    listed = hsmctl(world, "sync", "history").out
    assert [line.split()[-3:] for line in listed.splitlines()[1:]] == [
        ["5", "no", "differences"],
        ["not", "in", "sync"],
        ["5", "no", "differences"],
    ]
    told = hsmctl(world, "sync", "report", CLUSTER).out
    assert f"✓ {CLUSTER}: 2 of 3 checks passed since" in told
    assert "1 earlier problem: median 2 min, longest 2 min" in told
    assert f"{HSMS[1]}  ▁█▁" in told
    assert hsmctl(world, "sync", "report", "cluster-other").code == ExitCode.CONFLICT
    assert hsmctl(world, "sync", "history", "--since", "soon").code == ExitCode.USAGE


@pytest.mark.parametrize("verb", ["history", "report"])
def test_a_cluster_is_also_found_by_its_name(verb: str) -> None:
    world = World()
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], tags={"Name": "orders"})
    hsmctl(world, "sync", "check")
    assert hsmctl(world, "sync", verb, "orders").out == hsmctl(world, "sync", verb, CLUSTER).out
    assert hsmctl(world, "sync", verb, "billing").code == ExitCode.CONFLICT


def test_a_history_that_cannot_be_written_changes_no_verdict() -> None:
    world = World()
    world.history.error = Unreachable("history.sqlite", "database is locked")
    assert hsmctl(world, "sync", "check").code == ExitCode.OK


def report(world: World, grace: timedelta) -> Report:
    connection = world.hsmctl()
    connection.use(ReplicaChecks).grace = grace
    target = KnownTarget(connection, connection.account.cluster_or_only(None))
    return connection.use(SyncChecks).check(target, SyncRequest(via="lab-node")).report


def test_a_key_that_was_seen_to_appear_is_healing_within_the_grace_and_missing_after_it() -> None:
    world = World()
    report(world, GRACE)
    world.tokens.held[HSMS[0]].append(aes("young"))
    world.clock.sleep(60)
    report(world, GRACE)
    young = report(world, GRACE)
    assert (young.verdict, young.words) == (SyncVerdict.INCOMPLETE, "Incomplete: 1 key still being copied")

    world.clock.sleep(GRACE.total_seconds())
    assert report(world, GRACE).verdict is SyncVerdict.NOT_IN_SYNC
    assert report(World(keys=seed_keys()), timedelta(0)).verdict is SyncVerdict.NO_DIFFERENCE_SEEN


def test_evidence_shows_what_differs_where_and_names_neither_keys_nor_people(tmp_path: Path) -> None:
    world, file = World(), tmp_path / "case.json"
    world.tokens.held[HSMS[1]].remove(world.keys[3])
    ran = hsmctl(world, "sync", "evidence", "--out", str(file))
    bundle = json.loads(file.read_text())

    assert ran.code == ExitCode.OK
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert hashlib.sha256(file.read_bytes()).hexdigest() in ran.out
    assert [(key["key"], key["cells"][HSMS[1]]) for key in bundle["keys"]] == [(1, "missing")]
    assert [hsm["hsm_id"] for hsm in bundle["clusters"][0]["hsms"]] == list(HSMS)
    for secret in ("db-kek", world.keys[3].identity.label.hex(), "crypto_user", "CERTIFICATE", ACCOUNT):
        assert secret not in file.read_text()

    again = hsmctl(world, "sync", "evidence", "--out", str(file))
    assert again.code == ExitCode.USAGE
    assert "the file exists" in again.err
    named = tmp_path / "named.json"
    hsmctl(world, "sync", "evidence", "--out", str(named), "--with-names")
    assert json.loads(named.read_text())["keys"][0]["label"] == b"db-kek-003".hex()


@pytest.mark.parametrize(("minutes", "verdict"), [(14, SyncVerdict.INCOMPLETE), (15, SyncVerdict.NOT_IN_SYNC)])
def test_a_key_is_new_only_if_a_recent_check_did_not_find_it(minutes: int, verdict: SyncVerdict) -> None:
    world = World()
    report(world, timedelta(minutes=15))
    world.tokens.held[HSMS[0]].append(aes("young"))
    world.clock.sleep(minutes * 60)
    assert [report(world, timedelta(minutes=15)).verdict for _ in range(2)] == [verdict, verdict]


def test_a_new_key_that_a_replica_has_had_is_missing_at_once() -> None:
    world = World()
    report(world, timedelta(minutes=15))
    for keys in world.tokens.held.values():
        keys.append(aes("young"))
    world.clock.sleep(60)
    report(world, timedelta(minutes=15))
    world.tokens.held[HSMS[0]].pop()
    assert report(world, timedelta(minutes=15)).verdict is SyncVerdict.NOT_IN_SYNC
