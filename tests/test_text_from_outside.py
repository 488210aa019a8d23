"""Tests that names which other people choose stay text in every format, and in commands that people copy."""

import csv
import io
import json
import re
import shlex
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import Stored
from support.judges import metric_families
from support.world import HSMS, World, aes

from hsmctl.base.errors import Unreachable
from hsmctl.screens.app import HsmctlApp
from hsmctl.screens.picture import draw_screen

NAMES = (
    "</text><script>alert(1)</script>",
    '=HYPERLINK("http://x")',
    "\t=1+1",
    "x; touch /tmp/x `id` $(id)",
    'a" b="c\\',
    "line\nbreak\r",
    "\x1b[2J\x00\ufffe",
    "|nagios",
    "[bold]red[/]",
)


def hostile() -> World:
    """Clusters and keys with these names; the second HSM lacks all the keys."""
    world = World()
    keys = [aes(name, extractable=True) for name in NAMES]
    for hsm in HSMS:
        world.tokens.held[hsm] = [] if hsm == HSMS[1] else list(keys)
    for cluster_id, cluster in world.plane.held.items():
        world.plane.held[cluster_id] = replace(cluster, tags={"Name": NAMES[0] + NAMES[3]})
    return world


@pytest.mark.parametrize(
    "command", [("status",), ("sync", "check", "--via", "lab-node"), ("key", "lint")], ids=" ".join
)
def test_monitoring_formats_stay_valid(command: tuple[str, ...]) -> None:
    world = hostile()
    assert ElementTree.fromstring(hsmctl(world, *command, "-o", "junit").out).tag == "testsuites"
    assert list(metric_families(hsmctl(world, *command, "-o", "prometheus").out))
    assert hsmctl(world, *command, "-o", "nagios").out.count("\n") == 1


def test_a_spreadsheet_finds_no_formula() -> None:
    rows = list(csv.reader(io.StringIO(hsmctl(hostile(), "key", "inventory", "--on", HSMS[0], "-o", "csv").out)))
    assert len(rows) == len(NAMES) + 1
    assert [cell for row in rows for cell in row if cell[:1] in tuple("=+-@\t\r\n")] == []


@pytest.mark.parametrize("place", ["fleet", "sync", "key"])
async def test_a_picture_stays_valid(place: str) -> None:
    picture = await draw_screen(HsmctlApp(hostile().hsmctl()), place, (140, 40), [])
    ElementTree.fromstring(picture)
    assert "<script" not in picture


def test_commands_to_copy_run_nothing_else() -> None:
    printed = re.findall(r'"(hsmctl key set [^\n]*)"', hsmctl(hostile(), "key", "lint", "-o", "json").out)
    assert len(printed) >= len(NAMES)
    assert {word for line in printed for word in shlex.split(json.loads(f'"{line}"'))} & {
        "touch",
        "`id`",
        "$(id)",
    } == set()


@pytest.mark.parametrize(
    "command",
    [
        *("status --host", "status --host -o nagios", "cluster list", "cluster show", "key list", "key list -o name"),
        *("user list", "user list -o name", "sync check --via login", "sync check --via lab-node", "timeline"),
        *("sync watch --count 1 -o table", "client check", "posture check", "hsm add --dry-run"),
    ],
)
def test_no_control_sequence_reaches_a_terminal_in_answers_errors_or_logs(command: str) -> None:
    world, name = hostile(), "\x1b]0;title\x07\x9b2J\u202e"
    world.plane.held = {key: replace(each, tags={"Name": name}, message=name) for key, each in world.plane.held.items()}
    world.consoles.cluster.users[HSMS[0]][name] = Stored(name, "")
    world.history.error = world.trail.error = world.clients.errors["app1"] = Unreachable(name, name, name)
    ran = hsmctl(world, *command.split(), "-vv")
    assert ran.out
    assert not set("\x1b\x07\x9b\u202e") & set(ran.out + ran.err)
