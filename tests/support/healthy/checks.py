"""Every check of the command tree, of the manual and of the terminal UI, and an operator who only states intent."""

import asyncio
import re
import shlex
from pathlib import Path

from support.command_parameters import EVERY
from support.command_run import Ran
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import Shape
from support.world import CLUSTER

import hsmctl
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_verdict import cluster_verdict

IN_THE_TREE = sorted(
    {path for path, verb, _ in EVERY for option in verb.params if "nagios" in (getattr(option, "help", "") or "")}
)
"""The commands that give a verdict. A new one must pass on every shape, unless it is named below."""
NOT_RUN = {
    "integration check": "judges a server",
    "posture diff": "compares files",
    "posture verify": "verifies a file",
    "sync canary": "creates keys",
    "net probe": "opens connections",
}
AUDITS = ("posture check", "key lint", "recovery report", "cluster what-if", "cluster capacity")
"""They may name real weaknesses."""
WAIVABLE = ("posture check", "key lint")
_MONITORING = (Path(hsmctl.__file__).parent / "manual" / "monitoring.md").read_text()
CRON_LINE = re.search(r"^\*/5 .*hsmctl -c prod ([\w -]+)", _MONITORING, re.MULTILINE)[1]
NAGIOS_LINES = re.findall(r"^\$ hsmctl --lab (.+ -o nagios)$", _MONITORING, re.MULTILINE)
METRICS = "metrics write"
UI_HEADER = "ui"
AVAILABILITY_RULES = "posture check --rule AV-02 --rule AV-04 --rule AV-05 --rule AV-06 --rule BK-01"
CHECKS = tuple(
    dict.fromkeys(
        [
            "status",
            "status --all",
            CRON_LINE,
            *(path for path in IN_THE_TREE if path not in NOT_RUN),
            *NAGIOS_LINES,
            AVAILABILITY_RULES,
            "doctor",
            METRICS,
            UI_HEADER,
        ]
    )
)

_ABOUT_A_HOST = ("net explain", "net links", "key lint", "client check")
_INTENT = re.compile(r"next: hsmctl (config set \S*(?:min_hsms|min_azs|count_only|count_only_users) .*)")
_WITHOUT_STOPPED_HOSTS = re.compile(r"stopped on purpose: hsmctl (.*)")
_GOOD_WORDS = ("healthy", "parked", "changing")


def checks_of(shape: Shape) -> list[str]:
    """Return the checks that can be asked of a shape; a question about a client host needs one."""
    checks = [check for check in CHECKS if shape.hosts or check not in _ABOUT_A_HOST]
    if shape.stopped_host:  # it is about every host, so one that is stopped is unknown
        checks.remove("status --all")
    return [check for check in checks if shape.has_own_user or check != "key lint"]


def run_check(world: ShapedWorld, check: str) -> Ran:
    """Run a check. Where it asks which cluster or which hosts are meant, say so."""
    if check == UI_HEADER:
        return asyncio.run(_read_header(world))
    if check == METRICS:
        return _read_metrics(world)
    ran = world.run(*check.split())
    if check in IN_THE_TREE and world.shape.second_password and "choose one with --cluster" in ran.err:
        ran = world.run(*check.split(), "--cluster", CLUSTER)
    if world.shape.stopped_host and (narrower := _WITHOUT_STOPPED_HOSTS.search(ran.out)):
        ran = world.run(*shlex.split(narrower[1]))
    return ran


def state_intent(world: ShapedWorld, ran: Ran) -> bool:
    """Run the printed commands that buy nothing, delete nothing and cut nobody off; False if there are none."""
    commands = dict.fromkeys(_INTENT.findall(ran.out))
    for command in commands:
        stated = world.run(*shlex.split(command))
        assert stated.code == 0, stated.err
    return bool(commands)


def _read_metrics(world: ShapedWorld) -> Ran:
    file = world.folder / "hsmctl.prom"
    ran = world.run(*METRICS.split(), str(file))
    levels = re.findall(r"^hsmctl_cluster_level\{.*\} (\d)", file.read_text(), re.MULTILINE)
    return Ran(max(map(int, levels)), ran.out, ran.err)


async def _read_header(world: ShapedWorld) -> Ran:
    session = ContextSession(world.hsmctl(world.context, folder=world.folder / "state"), lambda _: None)
    await session.look()
    await session.refresh_status()
    await session.check(world.cluster)
    verdict = cluster_verdict(world.cluster, session.fleet)
    return Ran(int(verdict.word not in _GOOD_WORDS), f"{verdict.word}: {verdict.sentence}", "")
