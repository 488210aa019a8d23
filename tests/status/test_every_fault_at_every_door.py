"""Every fault of the lab at every command that judges a cluster: its exit code, what is named, and nothing else.

The columns are `status`, `status --host`, `sync check`, `user list` and `client check`. Nagios, metrics and the UI show
what `status` found, and `sync watch` what `sync check` found.
"""

import re
from pathlib import Path
from typing import Any

import pytest
from support.command_run import Ran, hsmctl
from support.world import HSMS
from support.world_faults import FAULTS, SICK, FaultyWorld, healthy

from hsmctl.base.marks import Mark
from hsmctl.lab.faults.fault import KINDS
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.status.rules.problem import StatusTopic

pytestmark = pytest.mark.extended

DOORS = (("status",), ("status", "--host"), ("sync", "check"), ("user", "list"), ("client", "check"))
QUIET = ("ok", "pending", "note")
"""Severities that accuse nothing."""
TABLE = """
healthy              0 0 0 0 0
node-down            1 1 6 6 0  app1, hsm-bbbbbbbbbbb
node-killed          1 1 6 6 0  app1, hsm-bbbbbbbbbbb
node-mute            6 1 6 6 0  HsmKeysTokenOccupied, HsmUsersAvailable, app1, hsm-bbbbbbbbbbb
node-frozen          1 1 3 3 1  app1, host, hsm-bbbbbbbbbbb
node-slow            0 0 0 0 0
hsm-replaced         0 0 0 0 0
hsm-maintenance      0 0 0 0 0
hsm-recovery         0 0 0 0 0
cluster-degraded     0 0 0 0 0
changes-refused      0 0 0 0 0
quota-full           0 0 0 0 0
hsm-moved            0 6 6 6 1  app1
create-late          0 0 0 0 0
create-failing       0 0 0 0 0
create-rejected      0 0 0 0 0
create-invalid       0 0 0 0 0
create-not-found     0 0 0 0 0
create-denied        0 0 0 0 0
hsm-stuck            0 0 0 0 0
hsm-failed           1 1 0 0 0  hsm-ddddddddddd
hsm-degraded         1 1 0 0 0  hsm-bbbbbbbbbbb
backup-taken         0 0 0 0 0
backup-key-missing   0 0 0 0 0
backup-damaged       0 0 0 0 0
csr-swapped          0 0 0 0 0
clone-source         0 0 0 0 0
key-missing          1 1 1 0 0  HsmKeysTokenOccupied, db-kek
key-different        0 0 1 0 0  db-kek
key-attribute        0 0 1 0 0  db-kek
key-sole             1 1 1 0 0  HsmKeysTokenOccupied, db-kek
replication-slow     0 0 0 0 0
replication-cut      1 1 1 0 0  HsmKeysTokenOccupied, db-kek
user-missing         0 1 1 1 0  crypto_user
user-locked          0 1 1 1 0  crypto_user
user-role            0 1 1 1 0  crypto_user
user-password        0 0 6 0 0  login
user-mfa             0 1 1 1 0  crypto_user
user-quorum          0 1 1 1 0  crypto_user
quorum-value         0 1 1 0 0  user
quorum-expired       0 0 0 0 0
anchor-missing       0 1 1 0 0  0x01
mtls-demanded        0 6 3 3 1  app1, host
client-strict-list   0 0 0 0 0
client-strict-hash   0 0 0 0 0
client-stale         0 6 6 6 1  app1
client-ca            0 6 3 3 1  app1, host
certificate-wrong    0 6 6 6 1  app1
certificate-expired  0 6 6 6 1  app1
cloud-throttled      3 3 3 3 3
cloud-failing        3 3 3 3 3
cloud-slow           0 0 0 0 0
region-down          3 3 3 3 3
region-denied        4 4 4 4 4
zone-unsupported     0 0 0 0 0
interfaces-many      0 0 0 0 0
kms-denied           6 6 0 0 0  KMS stores
kms-failing          0 0 0 0 0
kms-time-up          0 0 0 0 0
subnet-full          0 0 0 0 0
subnet-deleted       0 0 0 0 0
metrics-denied       6 6 6 0 0  control, health, sessions
metrics-late         0 0 0 0 0
metrics-skewed       0 0 0 0 0
metrics-gaps         0 0 0 0 0
s3-down              0 0 0 0 0
trail-denied         0 0 0 0 0
logs-denied          0 0 0 0 0
logs-late            0 0 0 0 0
logs-busy            0 0 0 0 0
logs-second-layout   0 0 0 0 0
net-route            1 1 6 6 1  app1
net-acl              1 1 6 6 1  app1
net-acl-replies      1 1 6 6 1  app1
net-group            1 1 6 6 1  app1
net-peering-deleted  1 1 6 6 1  app1
net-zone-detached    1 1 6 6 1  app1
net-propagation      1 1 6 6 1  app1
net-tunnel           1 1 0 0 0  app1
net-tunnels          1 1 6 6 1  app1
net-bgp              1 1 6 6 1  app1
net-prefixes         1 1 6 6 1  app1
net-certificate      0 6 6 6 1  app1
"""


def rows(text: str) -> dict[str, tuple[list[int], set[str]]]:
    """Exit codes and names by fault."""
    lines = (line.split(maxsplit=6) for line in text.strip().splitlines())
    return {name: (list(map(int, rest[:5])), {*", ".join(rest[5:]).split(", ")} - {""}) for name, *rest in lines}


def ask(world: FaultyWorld, *words: str) -> Ran:
    return hsmctl(world, *words, context=world.context)


def named(ran: Ran) -> set[str]:
    """What the answer accuses, or could not see."""
    data: dict[str, Any] = ran.document["data"] if ran.out else {}
    if "users" in data and isinstance(data["users"], list):
        return {user["name"] for user in data["users"] if user["troubles"]}
    found = data.get("findings") or [each for row in data.get("clusters", ()) for each in row["findings"]]
    wrong = [each for each in found if each.get("severity", each.get("level")) not in QUIET]
    return {each.get("host") or each.get("name") or each.get("about") for each in wrong}


def test_the_table_has_every_fault_of_the_lab() -> None:
    assert set(rows(TABLE)) - {"healthy"} == set(KINDS) == set(FAULTS)


@pytest.mark.parametrize("fault", rows(TABLE))
def test_every_door_tells_the_same_truth(fault: str, tmp_path: Path) -> None:
    codes, names = rows(TABLE)[fault]
    answers = []
    for words in DOORS:
        world = healthy()
        FAULTS.get(fault, id)(world)
        answers.append(ask(world, *words, "-o", "json"))
    assert [each.code for each in answers] == codes
    assert set().union(*map(named, answers)) == names
    world = healthy()
    FAULTS.get(fault, id)(world)
    _shown_elsewhere(world, codes[0], named(answers[0]), tmp_path / "hsmctl.prom")
    assert ask(world, "sync", "watch", "--count", "1", "--timeout", "3m").code == codes[2]


@pytest.mark.parametrize("fault", rows(TABLE))
async def test_the_ui_has_the_problems_of_status_with_their_signs(fault: str) -> None:
    """Before and after a sync check; in the second round the UI keeps the status that it read before."""
    in_ui, in_shell = healthy(), healthy()
    FAULTS.get(fault, id)(in_ui)
    FAULTS.get(fault, id)(in_shell)
    session = ContextSession(in_ui.hsmctl(in_ui.context), lambda _: None)
    await session.look()
    await session.refresh_status()
    assert _in_ui(session) == _in_status(in_shell)
    assert any(sign != Mark.PENDING.glyph for sign, *_ in _in_ui(session)) == (rows(TABLE)[fault][0][0] != 0)
    for cluster in session.fleet.clusters or ():
        await session.check(cluster)
    ask(in_shell, "sync", "check")
    assert _in_ui(session) == _in_status(in_shell)


def _in_ui(session: ContextSession) -> list[tuple[str, ...]]:
    problems = SessionGroup([session]).problems
    return [(each.mark.glyph, each.topic, each.cause, each.about, each.says) for each in problems]


def _in_status(world: FaultyWorld) -> list[tuple[str, ...]]:
    """The problems in JSON, each with the sign that the table prints before its topic."""
    data = ask(world, "status", "-o", "json").document["data"]
    table = ask(world, "status", "-o", "wide").out
    signs = iter(re.findall(rf"^(\S) +(?:{'|'.join(StatusTopic)}) ", table, re.MULTILINE))
    findings = [each for row in data["clusters"] for each in row["findings"] if each["severity"] != "ok"]
    listed = [(next(signs), each["topic"], each["cause"], each["about"] or "", each["says"]) for each in findings]
    listed = [problem for problem, finding in zip(listed, findings, strict=True) if finding["part_of"] is None]
    return listed + [("?", "state", "unread", "", region["why"]) for region in data["unread"]]


@pytest.mark.parametrize(
    ("fault", "door", "name"),
    [
        ("user-locked", "user list", "crypto_user"),
        ("quorum-value", "status --host", "quorum user"),
        ("key-different", "sync check", "db-kek"),
        ("client-ca", "client check", "app1"),
    ],
)
def test_what_one_door_found_is_shown_until_it_is_seen_to_be_gone(fault: str, door: str, name: str) -> None:
    world, repaired = healthy(), healthy()
    FAULTS[fault](world)
    assert ask(world, *door.split()).code == 1
    repaired.history = world.history
    repaired.clock.sleep(7200)
    assert ask(repaired, "sync", "check", "--via", "control").code == 0
    for words in (["status"], ["user", "list"] if door == "client check" else ["client", "check"]):
        assert name in ask(repaired, *words, "-o", "json").out
    assert [ask(repaired, *words.split()).code for words in ("status", door, "status")] == [1, 0, 0]


@pytest.mark.parametrize(
    ("faults", "problems"),
    [
        (["net-route"], ["reach critical"]),
        (["key-missing", "net-route"], ["keys critical", "reach critical"]),
        (["key-missing", "client-stale"], ["keys critical", "keys unknown"]),
    ],
)
def test_an_incomplete_check_adds_no_second_problem_for_one_cause(faults: list[str], problems: list[str]) -> None:
    world = healthy()
    for fault in faults:
        FAULTS[fault](world)
    ask(world, "sync", "check")
    (cluster,) = ask(world, "status", "-o", "json").document["data"]["clusters"]
    found = [each for each in cluster["findings"] if each["severity"] not in QUIET]
    assert sorted(f"{each['topic']} {each['severity']}" for each in found) == problems
    assert sum("db-kek" in each["says"] for each in found) == ("key-missing" in faults)


@pytest.mark.parametrize("free_slots", [(1021.0,), (1020.0, 1020.0, 1021.0)], ids=["lasting", "new"])
def test_the_count_of_users_is_no_second_problem_beside_a_missing_user(free_slots: tuple[float, ...]) -> None:
    world = healthy()
    FAULTS["user-missing"](world)
    world.estate.free_users = dict.fromkeys(HSMS, (1020.0,) * len(free_slots)) | {SICK: free_slots}
    ask(world, "sync", "check")
    (cluster,) = ask(world, "status", "-o", "json").document["data"]["clusters"]
    assert [each["about"] for each in cluster["findings"] if each["severity"] != "ok"] == ["crypto_user"]


def test_a_check_that_a_blocked_path_cut_short_is_unknown_once_the_path_is_open() -> None:
    world, repaired = healthy(), healthy()
    FAULTS["net-route"](world)
    ask(world, "sync", "check")
    repaired.history = world.history
    assert [ask(repaired, *words.split()).code for words in ("status", "sync check", "status")] == [6, 0, 0]


def test_status_does_not_pass_over_a_damaged_journal() -> None:
    world = healthy()
    world.journal.damaged = lambda: (3,)
    ran = ask(world, "status", "-o", "json")
    assert (ran.code, named(ran)) == (6, {"journal"})


def _shown_elsewhere(world: FaultyWorld, code: int, names: set[str], file: Path) -> None:
    """Nagios and metrics agree with the exit code of `status`, and name the same things."""
    nagios = ask(world, "status", "-o", "nagios")
    assert (nagios.code == 0) == (code == 0)
    assert ask(world, "metrics", "write", str(file)).code == (3 if code in (3, 4) else 0)
    if code in (3, 4):
        assert "hsmctl_place_read" in file.read_text()
        return
    assert 'subject="users"' in file.read_text()
    levels = [line for line in file.read_text().splitlines() if line.startswith("hsmctl_cluster_level{")]
    assert [line.endswith(" 0.0") for line in levels] == [code == 0]
    for name in names:
        assert f'about="{name}"' in file.read_text()
