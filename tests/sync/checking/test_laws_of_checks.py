"""An option never weakens a check, and a pass covers only what was seen: for every fault of the lab, in both modes.

`-rP` prints how many combinations each test has tried. `test_laws_of_checks_live.py` repeats some on a live lab.
"""

import asyncio
import re
from copy import deepcopy
from dataclasses import replace

import click
import pytest
from support.sync.cli_world import CliWorld, WorldWithTokens, application_key
from support.verb_table import VERBS, Keys
from support.world import CLUSTER, HSMS, aes
from support.world_faults import FAULTS, KEY, SICK

from hsmctl.base.settings.entries import CliMode
from hsmctl.cli.output import VERDICTS
from hsmctl.lab.faults.fault import KINDS
from hsmctl.screens.state.commands.check_arguments import check_options
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_verdict import cluster_verdict
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.commands.sync import check_sync, noun

pytestmark = pytest.mark.extended

both_modes = pytest.mark.parametrize("mode", [CliMode.INTERACTIVE, CliMode.SINGLE])
OPTIONS = (
    "--all-clusters",
    "--all-clusters --via each-hsm",
    "--via login",
    "--via each-hsm",
    "--client app1",
    "--timeout 5m",
    "--require-keys",
    "--require-scope full",
    "--deep --yes",
    "--deep --yes --require proved",
    "--min-copies 1",
    "--min-copies 2",
    "--baseline {folder}/keys.json",
    "--baseline {folder}/keys.json --require-keys -o nagios",
    "--save-baseline {folder}/new.json",
)
ASK_FOR_LESS = ("--replica", "--via control", "--via host", "--via lab-node")
"""These name what to read."""
NEED_MORE_THAN_HEALTH = ("sync check --deep --yes --require proved",)
"""A cluster's token alone proves nothing."""
LINES = (
    *(f"sync check {options}" for options in OPTIONS),
    "sync watch --count 1",
    "status --all",
    "metrics write {folder}/hsmctl.prom --sync-every 5m --require-keys",
    ":check",
    ":check --via each-hsm",
    ":check --deep --yes",
)
NO_FRONT_ENDS = {
    "it answers another question": (
        "cluster capacity",
        "cluster what-if",
        "doctor",
        "key find",
        "key inventory",
        "key lint",
        "key list",
        "posture check",
        "posture report",
        "sync diff",
    ),
    "it succeeds by writing a file": ("config setup", "recovery manifest", "sync evidence"),
    "it never ends, and shares its checks with `metrics write`": ("metrics serve",),
}
"""The commands that read all keys, and whose exit code is not that of a sync check, by the reason."""
FAILURE_PATTERNS = {
    "nagios": r"SYNC (WARNING|CRITICAL|UNKNOWN)",
    "junit": r"<(failure|error) ",
    "prometheus": r"(?m)_level\{.*\} [123]\.0$",
}


def lock_admin(scene):
    users = scene.true.users[SICK]
    users["admin"] = replace(users["admin"], failures=5)


def delete_key(scene):
    del scene.first_keys[0]


def replace_keys(scene):
    """The total stays the same."""
    del scene.first_keys[:2]
    scene.last_keys += [application_key(20), application_key(21)]


def lab_fault(name):
    return lambda scene: FAULTS[name](scene.world)


UNNOTICED = FAULTS["backup-taken"]
"""What stands for the faults that change nothing which a check reads."""
NAME_BY_EFFECT = {FAULTS[name]: name for name in sorted(KINDS, reverse=True) if FAULTS[name] is not UNNOTICED}
"""Faults that do the same to the world in memory are tried once."""
NOTICED_FAULTS = {name: lab_fault(name) for name in NAME_BY_EFFECT.values()} | {"admin": lock_admin}
APPLICATIONS = {"key deleted": delete_key, "keys replaced": replace_keys}
LOST_CONNECTIONS = {name: lab_fault(name) for name in ("net-route", "net-zone-detached")}
"""A running command keeps the network that it began with, so these faults differ only in the HSMs that are lost."""
OTHER_FAULTS = {name: fault for name, fault in NOTICED_FAULTS.items() if not name.startswith("net-")}
EVENTS = OTHER_FAULTS | LOST_CONNECTIONS | APPLICATIONS
DIFFERENCES = {KEY: lab_fault("key-different"), "admin": lock_admin}
"""Differences that no count shows, by the name of their problem."""


def passes(scene, line):
    if line.startswith(":check"):
        return asyncio.run(word_in_ui(scene, line.removeprefix(":check"))) == "healthy"
    return scene.hsmctl(line.format(folder=scene.folder)).code == 0


async def word_in_ui(scene, arguments):
    session = ContextSession(scene.world.hsmctl(scene.context, folder=scene.folder), lambda _: None)
    await session.look()
    await session.refresh_status()
    cluster = scene.world.plane.held[CLUSTER]
    await session.check(cluster, check_options(arguments, session.connection)[1])
    return cluster_verdict(cluster, session.fleet).word


def scene_after(event, folder, mode):
    scene = CliWorld(folder, mode)
    event(scene)
    return scene


def assert_none_wrong(wrong, tried):
    print(f"{len(wrong)} of {tried} combinations are wrong")  # noqa: T201 - the figure of the manual
    assert wrong == []


@pytest.mark.sample(law=1)
def test_every_option_is_tried_or_asks_for_less():
    declared = " ".join((*OPTIONS, *ASK_FOR_LESS, ""))
    shared = {option.opts[0] for option in noun.get_command(None, "dismiss").params}
    for option in check_sync.params:
        if option.opts[0] not in shared and isinstance(option, click.Option):
            for value in getattr(option.type, "choices", [""]):
                assert f"{option.opts[0]} {value}" in declared


@pytest.mark.sample(law=1)
def test_every_front_end_is_tried():
    readers = {
        verb
        for verb, row in VERBS.items()
        if row.keys in (Keys.OF_ALL_USERS, Keys.THROUGH_SYNC_CHECK) and not row.changes
    }
    lines = [line.replace(":check", "ui") for line in LINES]
    untried = {verb for verb in readers if not any(line.startswith(verb) for line in lines)}
    assert untried == {verb for verbs in NO_FRONT_ENDS.values() for verb in verbs}


@pytest.mark.parametrize("fault", ["hsm-replaced", "key-attribute", "certificate-expired"])
@pytest.mark.parametrize("options", OPTIONS)
def test_every_format_and_the_history_have_the_result_of_the_exit_code(options, fault, tmp_path):
    assert passes(CliWorld(tmp_path, CliMode.SINGLE), "sync check --save-baseline {folder}/keys.json")
    line = f"sync check {options.format(folder=tmp_path)}"
    scene = scene_after(lab_fault(fault), tmp_path, CliMode.SINGLE)
    has_failed = not passes(scene, line)
    assert scene.world.history.written[-1].passed is not has_failed
    for output in VERDICTS:
        assert bool(re.search(FAILURE_PATTERNS[output], scene.hsmctl(f"{line} -o {output}").out)) is has_failed


@both_modes
def test_a_healthy_cluster_passes_with_every_option(mode, tmp_path):
    assert passes(CliWorld(tmp_path, mode), "sync check --save-baseline {folder}/keys.json")
    assert tuple(line for line in LINES if not passes(CliWorld(tmp_path, mode), line)) == NEED_MORE_THAN_HEALTH


@pytest.mark.parametrize(
    "line", ["sync check --via each-hsm", ":check", ":check --via each-hsm", ":check --deep --yes"]
)
@pytest.mark.parametrize("tokens_agree", [True, False])
def test_an_option_never_hides_a_difference_between_tokens(line, tokens_agree, tmp_path):
    scene = WorldWithTokens(tmp_path, CliMode.INTERACTIVE)
    scene.world.tokens.held |= {"a": [aes("desk")], "b": [aes("desk")] if tokens_agree else []}
    assert passes(scene, line) is tokens_agree


@pytest.mark.sample(law=1, cases=["user-missing-single", "key-attribute-interactive"])
@both_modes
@pytest.mark.parametrize("fault", NOTICED_FAULTS)
def test_an_option_never_weakens_a_check(fault, mode, tmp_path):
    assert passes(CliWorld(tmp_path, mode), "sync check --save-baseline {folder}/keys.json")
    events = [NOTICED_FAULTS[fault]]
    plain = scene_after(events[0], tmp_path, mode)
    if passes(plain, "sync check"):
        assert not plain.differs
        events.append(DIFFERENCES[KEY])  # a harmless fault must hide no other

    def begin(scene):
        for event in events:
            event(scene)

    wrong = [line for line in LINES if passes(scene_after(begin, tmp_path, mode), line)]
    assert_none_wrong(wrong, len(LINES))


def test_reading_each_hsm_leads_to_the_repair_of_a_missing_key(tmp_path):
    scene = scene_after(lab_fault("key-missing"), tmp_path, CliMode.INTERACTIVE)
    ran = scene.hsmctl("sync check --via each-hsm")
    assert f"next: hsmctl hsm replace {SICK} --repair" in ran.out


def is_open(scene, name):
    problems = unclosed_problems(scene.world.history.memory(CLUSTER).observations)
    return any(problem.finding.name == name and not problem.vanished_in for problem in problems)


def wrong_reads(line, difference, event, folder, mode):
    """The reads before which the event lets a command pass over a known difference or close it, and all reads."""
    earlier = scene_after(DIFFERENCES[difference], folder, mode)
    assert not passes(earlier, line)
    may_end = (difference, event) == ("admin", "node-down")  # a user is judged on the HSMs that work
    wrong = []
    for read in range(earlier.reads):
        scene = scene_after(DIFFERENCES[difference], folder, mode)
        scene.world.history = deepcopy(earlier.world.history)
        scene.before_read[read] = EVENTS[event]
        if passes(scene, line) or not (may_end or is_open(scene, difference)):
            wrong.append(read)
        assert scene.differs
    return wrong, earlier.reads


@pytest.mark.sample(law=2, cases=["db-kek-certificate-expired-*", "db-kek-keys replaced-single"])
@both_modes
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("difference", DIFFERENCES)
def test_a_pass_covers_only_what_was_seen(difference, event, mode, tmp_path):
    assert_none_wrong(*wrong_reads("sync check --require-keys", difference, event, tmp_path, mode))


@both_modes
@pytest.mark.parametrize("line", ["sync check --via host", "status --host", "status --all", "user list"])
def test_no_command_closes_a_problem_on_an_hsm_that_has_dropped_out(line, mode, tmp_path):
    assert_none_wrong(*wrong_reads(line, "admin", "certificate-expired", tmp_path, mode))


@both_modes
@pytest.mark.parametrize("event", ["certificate-expired", *APPLICATIONS])
def test_a_removal_never_overlooks_a_last_copy(event, mode, tmp_path):
    line = f"hsm remove {SICK} --dry-run"
    healthy = CliWorld(tmp_path, mode)
    assert passes(healthy, line)
    wrong = []
    for read in range(healthy.reads):
        scene = scene_after(lab_fault("key-sole"), tmp_path, mode)
        scene.world.estate.keys = dict.fromkeys(HSMS, scene.world.estate.keys[SICK])  # the counts show nothing
        scene.before_read[read] = EVENTS[event]
        if passes(scene, line):
            wrong.append(read)
    assert_none_wrong(wrong, healthy.reads)


@both_modes
@pytest.mark.parametrize("event", APPLICATIONS)
def test_applications_raise_no_alarm_at_any_read(event, mode, tmp_path):
    quiet = CliWorld(tmp_path, mode)
    assert passes(quiet, "sync check")
    for read in range(quiet.reads):
        scene = CliWorld(tmp_path, mode)
        scene.before_read[read] = EVENTS[event]
        assert passes(scene, "sync check --require-keys"), read


async def test_the_ui_shows_the_whole_result_if_each_hsm_has_the_same_keys(tmp_path):
    scene = scene_after(lock_admin, tmp_path, CliMode.INTERACTIVE)
    session = ContextSession(scene.world.hsmctl(scene.context, folder=tmp_path), lambda _: None)
    await session.look()
    cluster = scene.world.plane.held[CLUSTER]
    await session.check(cluster, check_options("--via each-hsm", session.connection)[1])
    assert session.fleet.check(cluster).coverage.verdict == "not in sync"
