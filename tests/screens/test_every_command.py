"""Each declared command has a visible effect. A command that this file does not run makes the test fail.

Commands that only open the form of a shell command may be left to test_menu_entries.py.
"""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from support.sample_cluster import seed_keys
from support.screens.random_use import confine
from support.screens.random_user import ODD_TEXTS
from support.screens.stage import Stage, staged
from support.status.timeline_world import event, logged
from support.world import CLUSTER, HSMS, World, lab_context

from hsmctl.base.settings.entries import ClientEntry, TokenEntry
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.state.commands.command_list import COMMON, NOUNS
from hsmctl.screens.views.backups import FORMS as BACKUP_FORMS
from hsmctl.screens.views.cluster.screen import FORMS
from hsmctl.screens.views.key.screen import KEYS
from hsmctl.screens.views.kms import KMS_FORMS
from hsmctl.screens.widgets.form_window import FormWindow

pytestmark = pytest.mark.extended

type Seen = str | Callable[[Stage], bool]
"""What is on the screen after the command, or another effect."""


def _screen(stage: Stage) -> BaseScreen:
    screen = next(screen for screen in reversed(stage.app.screen_stack) if isinstance(screen, BaseScreen))
    assert isinstance(screen, BaseScreen)
    return screen


def _shows(noun: str) -> Seen:
    return lambda stage: stage.noun == noun


def _checked(stage: Stage) -> bool:
    return stage.app.session.fleet.checks[CLUSTER].ended == stage.app.session.connection.clock.now()


EVERYWHERE: dict[str, tuple[str, Seen]] = {
    "clients": ("", "Add a client host"),
    "open": ("", f"› {HSMS[0]}"),
    "last": ("", "No problems found in"),
    "actions": ("", f"Actions · {HSMS[0]}"),
    "attention": ("", _shows("attention")),
    "overview": ("", "Recent events"),
    "backups": ("", "backup-q2w3e4r5t6y"),
    "more": ("", "Recovery"),
    "fix": ("", "Nothing to fix"),
    "copy_fix": ("", "no command to copy here"),
    "hsm": (HSMS[1][-4:], f"› {HSMS[1]}"),
    "zoom": ("", lambda stage: _screen(stage).maximized is not None),
    "back": ("", _shows("overview")),
    "filter": ("", "text  !text  column:value"),
    "line": ("", lambda stage: bool(_screen(stage).query("CommandLine"))),
    "help": ("", "Help · HSMs"),
    "refresh": ("", lambda stage: stage.app.session.fleet.read_at == stage.app.session.connection.clock.now()),
    "describe": ("", "esc closes"),
    "copy": ("", lambda stage: stage.app.clipboard == HSMS[0]),
    "sort": ("", "HSM↑"),
    "turn": ("", "HSM↓"),
    "hide": ("state", lambda stage: "State" not in stage.line("Zone")),
    "save": ("", ".csv"),
    "pause": ("", "paused"),
    "every": ("9", lambda stage: stage.app.every == 9.0),
    "arm": ("", "allowed for 10 minutes"),
    "disarm": ("", lambda stage: not stage.app.session.arming.armed),
    "context": ("", "contexts: none"),
    "region": ("", "to switch, type :region NAME"),
    "theme": ("hsmctl-contrast", lambda stage: stage.app.theme == "hsmctl-contrast"),
    "stop": ("", "stopped waiting"),
    "halt": ("", "No change with steps is running"),
    "quit": ("", lambda stage: stage.app.return_code == 0),
    "fleet": ("", "No problems found in"),
    "cluster": ("", _shows("cluster")),
    "sync": ("", _shows("sync")),
    "key": ("", _shows("key")),
    "net": ("", _shows("net")),
    "user": ("", _shows("user")),
    "ceremony": ("", _shows("ceremony")),
    "timeline": ("", _shows("timeline")),
    "token": ("", "The context has no PKCS#11 token"),
    "kms": ("", _shows("kms")),
    "posture": ("", _shows("posture")),
    "recovery": ("", _shows("recovery")),
    "operation": ("", _shows("operation")),
    "lab": ("", _shows("lab")),
    "integration": ("", _shows("integration")),
    "team": ("", "on this machine only"),
    "metrics": ("", _shows("metrics")),
    "log": ("", _shows("log")),
}
"""Commands of every screen, run on the cluster screen."""
TESTED_APART = ("shell", "detail_down", "detail_up")
"""They need a client host or a small terminal: see test_navigation.py."""
OWN: dict[str, dict[str, tuple[str, Seen]]] = {
    "fleet": {"check": ("", _checked), "create": ("", "cluster create"), "new": ("", "cluster up NAME")},
    "cluster": {
        "check": ("", _checked),
        "hold": ("a reason", "lab is on hold"),
        "release": ("a reason", "Released the hold on lab"),
        "add": ("", "Balanced takes the AZs"),
        "remove": ("", f"Delete {HSMS[0]}"),
        "replace": ("", "Create an HSM"),
        **{each.name: ("", f"$ hsmctl --lab {' '.join(each.form)}") for each in FORMS},
        "delete_cluster": ("", "has 3 HSMs"),
    },
    "sync": {
        "check": ("", _checked),
        "matrix": ("", _checked),
        "all": ("", "Fold keys"),
        "hold": ("a reason", "lab is on hold"),
        "release": ("a reason", "Released the hold on lab"),
        "evidence": ("", ".json"),
    },
    "key": {
        "mark": ("", "1 marked"),
        "accept": ("", "Accept the advice on db-kek-00"),
        "use": ("", "Use db-kek-00"),
        "check": ("", _checked),
        "mark_all": ("", "5 marked"),
        **{each.name: ("", f"$ hsmctl --lab {' '.join(each.form)}") for each in KEYS if each.form},
        "export": ("", "$ hsmctl --lab key wrap"),
        "set": ("", "extractable=false"),  # the choices cover the command line
        "disable": ("", "What happens"),
        "delete": ("", "What happens"),
        "enable": ("", lambda stage: "disabled" in stage.messages),
    },
    "net": {
        "client": ("10.0.0.9", "10.0.0.9"),
        "next_hsm": ("", "›"),
        "probe": ("", "no client host"),
    },
    "user": {
        "check": ("", _checked),
        "create_user": ("", "user create"),
        "password": ("", "user change-password"),
        "unlock": ("", "user unlock"),
        "repair": ("", "user repair"),
        "delete_user": ("", "user delete"),
        "bundle": ("/nowhere", "/nowhere"),
        "approve": ("", "quorum sign"),
        "register": ("", "quorum register"),
        "set_quorum": ("", "quorum set"),
        "drop_tokens": ("", "quorum delete"),
    },
    "ceremony": {
        "first_hsm": ("", "hsm add"),
        "csr": ("", "cluster init csr"),
        "verify": ("", "cluster init verify"),
        "sign": ("", "cluster init sign"),
        "submit": ("", lambda stage: "already initialized" in stage.messages),
        "activate": ("", "cluster activate"),
        "run": ("", "cluster init run"),
        "configure": ("", "client configure"),
        "install_ca": ("", "client install-ca"),
        "up": ("", "--lab cluster up"),
        "proceed": ("", "--lab cluster up"),
        "begin": ("", "cluster up NAME"),
    },
    "timeline": {
        "check": ("", _checked),
        "since": ("1h", "from 11-23 01:1"),
        "until": ("2026-11-23T02:08", "to 11-23 02:08"),
        "sessions": ("", "crypto_user"),
        "alarms": ("", "Alarms from"),
    },
    "kms": {
        "check": ("", _checked),
        **{each.name: ("", f"$ hsmctl --lab {' '.join(each.form)}") for each in KMS_FORMS},
    },
    "token": {
        "check": ("", _shows("sync")),
        "diff": ("", "sync diff"),
        "mechanisms": ("", "manufacturer"),
        "test_token": ("", "token doctor"),
        "reset_login": ("", "login reset"),
    },
    "posture": {},
    "recovery": {
        "manifest": ("", "recovery manifest"),
        "drill": ("", "backup drill"),
        "what_if": ("", "cluster what-if"),
        "clean_drill": ("", "recovery clean"),
    },
    "attention": {"check": ("", _checked)},
    "overview": {
        "evidence": ("", ".json"),
        "check": ("", _checked),
        "hold": ("a reason", "lab is on hold"),
        "release": ("a reason", "Released the hold on lab"),
        "add": ("", "Balanced takes the AZs"),
        "remove": ("", "hsm remove"),
        "replace": ("", "hsm replace"),
    },
    "clients": {"check_clients": ("", "not checked"), "probe": ("", "no SSH host to test from")},
    "backups": {
        "check": ("", _checked),
        **{each.name: ("", f"$ hsmctl --lab {' '.join(each.form)}") for each in BACKUP_FORMS},
        "retain_backup": ("", "Retain backup-"),
        "release_backup": ("", "Release backup-"),
        "delete_backup": ("", "it is the newest READY backup"),
    },
    "hsm": {
        "check": ("", _checked),
        "since": ("3h", "last 3 h"),
        "sessions": ("", "crypto_user"),
        "remove": ("", f"Delete {HSMS[0]}"),
        "replace": ("", "Create an HSM"),
    },
    "operation": {"resume": ("", "only an unfinished change"), "abandon": ("", "can be abandoned")},
    "lab": {
        "inject": ("", ":inject"),
        "clear": ("", ":clear"),
        "play": ("", ":play"),
        "new": ("", "cluster up NAME"),
    },
    "integration": {
        **{verb: ("", f"integration {verb}") for verb in ("apply", "plan", "guide")},
        "remove_integration": ("", "integration remove"),
    },
    "team": {
        "verify_journal": ("", "journal verify"),
        "break_lock": ("", "team unlock"),
        **{name: ("", f"team {name}") for name in ("offline", "online")},
    },
    "metrics": {name: ("", f"metrics {name}") for name in ("rules", "targets", "dashboard", "container")},
    "log": {},
}
"""The other commands, by screen."""


@pytest.mark.usefixtures("form_commands")
@pytest.mark.parametrize("step", [4, pytest.param(1, marks=pytest.mark.slow)], ids=["some forms", "all forms"])
@pytest.mark.parametrize("noun", [noun.name for noun in NOUNS])
async def test_every_command_of_a_screen_does_what_it_says(noun: str, step: int, tmp_path: Path) -> None:
    context = replace(lab_context(), clients=(ClientEntry(name="app1", source="10.0.0.7"),))
    if noun == "token":
        context = replace(context, tokens=tuple(TokenEntry(name=name, module="/lib/p11.so") for name in "ab"))
    async with staged(_world().hsmctl(context, folder=tmp_path), (120, 40), every=0) as stage:
        screen = await _arrive(stage, noun)
        assert screen.commands[: len(COMMON)] == COMMON
        own = {command.name for command in screen.commands if command not in COMMON}
        forms = {command.name for command in screen.commands if command.form}
        assert own - forms <= set(OWN[noun]) <= own
        chosen_forms = [name for name in OWN[noun] if name in forms][::step]
        for name, (argument, seen) in OWN[noun].items():
            if name not in forms or name in chosen_forms:
                await _run(stage, noun, name, argument, seen)


async def test_every_command_of_all_screens_does_what_it_says(tmp_path: Path) -> None:
    async with staged(_world().hsmctl(folder=tmp_path), (120, 40)) as stage:
        assert {command.name for command in COMMON} == {*EVERYWHERE, *TESTED_APART}
        for name, (argument, seen) in EVERYWHERE.items():
            if name != "quit":
                await _run(stage, "cluster", name, argument, seen)
        await _run(stage, "cluster", "quit", *EVERYWHERE["quit"])


@pytest.mark.slow
@pytest.mark.parametrize("noun", [noun.name for noun in NOUNS])
async def test_no_odd_argument_ends_the_ui(noun: str, tmp_path: Path, monkeypatch) -> None:
    """Random input meets a given command with a given text too seldom."""
    confine(monkeypatch, tmp_path)
    async with staged(_world().hsmctl(folder=tmp_path)) as stage:
        commands = (await _arrive(stage, noun)).commands
        for command in commands:
            if not command.takes or command.form or command.noun or (command in COMMON and noun != "cluster"):
                continue
            for text in ODD_TEXTS:
                if stage.noun != noun or not isinstance(stage.app.screen, BaseScreen):
                    await _arrive(stage, noun)
                await _screen(stage).perform(command, text.replace("\0", ""))  # as the app does with a paste
                await stage.pilot.pause()
                _screen(stage).tick()
                stage.app.clear_notifications()
                assert stage.app.is_running, (command.name, text)
                assert stage.app.bug is None, (command.name, text)


async def _run(stage: Stage, noun: str, name: str, argument: str, seen: Seen) -> None:
    """Run a command by name, and wait for its effect. Unless the last one only opened a form, the screen is new."""
    if isinstance(stage.app.screen, FormWindow):
        await stage.app.screen.dismiss()
        await stage.settle()
        screen = _screen(stage)
    else:
        screen = await _arrive(stage, noun)
        stage.app.forget_jumps()  # as if its tab had been chosen
    command = next(each for each in screen.commands if each.name == name)
    assert command.can_run_on(screen), name
    await screen.perform(command, argument)
    await stage.until(lambda: seen in stage.text if isinstance(seen, str) else seen(stage), f"{noun} {name}: {seen}")


async def _arrive(stage: Stage, noun: str) -> BaseScreen:
    """Open a screen on top of the fleet, with changes allowed."""
    app = stage.app
    for _ in range(2 * len(app.screen_stack)):  # a form with changes asks for a second key
        if not isinstance(app.screen, BaseScreen):
            await stage.pilot.press("escape")
    await stage.until(lambda: isinstance(app.screen, BaseScreen), "a screen without a window")
    while len(app.screen_stack) > 1:
        await app.pop_screen()
    app.clear_notifications()
    app.copy_to_clipboard("")
    app.session.connection.clock.sleep(1)
    app.session.arming.arm()
    if noun != "fleet":
        app.go(noun, app.session.fleet.cluster(CLUSTER), HSMS[0] if noun == "hsm" else "")
    await stage.settle()
    for line in app.screen.query("FilterLine, CommandLine"):
        await line.remove()
    _screen(stage).table.marked = frozenset()
    return _screen(stage)


def _world() -> World:
    """A healthy lab with some history."""
    world = World([replace(key, attributes=key.attributes | {"extractable", "modifiable"}) for key in seed_keys()])
    world.trail.events = [event("DeleteHsm", CLUSTER, HSMS[2], minutes=5)]
    world.audit.logs = {HSMS[0]: [logged(0, "CN_LOGIN", user="crypto_user")]}
    return world
