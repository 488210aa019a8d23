"""The command that `sync check --via each-hsm` suggests."""

from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.sync.readings import NOW, key, reading
from support.world import HSMS, World

from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.sync.replicas.each_hsm_check import ReplicaCliChecks
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.sync.rules.replicas.confirmation import with_new_keys

EQUAL = compare([reading(HSMS[0], key()), reading(HSMS[1], key())])
MISSING = compare([reading(HSMS[0], key()), reading(HSMS[1])])
HEALING = with_new_keys(MISSING, {key().identity: NOW}, NOW, SETTLED)


class ComparedWorld(World):
    report = EQUAL

    def stand_in(self, connection):
        super().stand_in(connection)
        connection.outside[ReplicaCliChecks] = SimpleNamespace(check=lambda *_, **__: self.report)


@pytest.mark.parametrize(
    ("report", "options", "suggested"),
    [
        (EQUAL, "", []),
        (MISSING, "", []),
        (HEALING, "--client app1", ["--client app1 --via each-hsm"]),
    ],
)
def test_only_a_new_key_leads_to_another_check(report, options, suggested):
    world = ComparedWorld()
    world.report = report
    ran = hsmctl(world, "sync", "check", "--via", "each-hsm", *options.split())
    assert ran.code == report.exit_code
    next_lines = [line for line in ran.err.splitlines() if line.startswith("next: ")]
    assert next_lines == [f"next: hsmctl sync check lab {words}" for words in suggested]


@pytest.mark.parametrize(("report", "sign", "details"), [(MISSING, "×", "missing"), (HEALING, "▲", "not copied yet")])
def test_an_hsm_that_lacks_a_key_does_not_look_healthy(report, sign, details):
    world = ComparedWorld()
    world.report = report
    lines = hsmctl(world, "sync", "check", "--via", "each-hsm").out.splitlines()
    rows = {words[1]: words for words in map(str.split, lines) if len(words) > 1}
    assert rows[HSMS[0]][0] == "✓"
    assert (rows[HSMS[1]][0], " ".join(rows[HSMS[1]][4:])) == (sign, f"1 key {details}")
