"""Every fix that a problem prints, and every shell command typed after `:`, opens filled in."""

import asyncio
import re
import subprocess

import pytest
from support.screens.stage import NEVER, opened, staged
from support.suggested_commands import parsed
from support.world import CLUSTER, HSMS
from support.world_faults import FAULTS, healthy

from hsmctl.app import forms
from hsmctl.base.command import AwsCommand, Command, LiteralAwsCommand, join_text
from hsmctl.base.fix import Fix
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.screens.frame.command_form import typed_values
from hsmctl.screens.frame.fix import fix_action, open_fix, step_action
from hsmctl.screens.frame.unavailable_command import read_line, why_refused
from hsmctl.screens.state.commands.command_list import NOUNS
from hsmctl.screens.widgets.window import StepWindow, TextWindow

pytestmark = pytest.mark.extended

FORMS = {
    f"hsm add {CLUSTER} --zone eu-central-1b --allow-degraded 'replacing it' --update-clients": {
        "cluster": [CLUSTER],
        "zones": ["eu-central-1b"],
        "allow_degraded": ["replacing it"],
    },
    f"cluster activate {CLUSTER}": {"cluster": [CLUSTER]},
    f"cluster scale {CLUSTER} --to 2": {"cluster": [CLUSTER], "total": ["2"]},
    f"cluster scale {CLUSTER} --per-az 1": {"cluster": [CLUSTER], "per_zone": ["1"]},
    f"cluster modify {CLUSTER} --type hsm2m.medium": {"cluster": [CLUSTER], "hsm_type": ["hsm2m.medium"]},
    "kms store repair cks-1": {"store": ["cks-1"]},
    f"recovery clean {CLUSTER}": {"temporary": [CLUSTER]},
    f"user repair bob --cluster {CLUSTER} --role admin": {"name": ["bob"], "cluster": [CLUSTER], "role": ["admin"]},
    f"user unlock bob --cluster {CLUSTER}": {"name": ["bob"], "cluster": [CLUSTER]},
    "user change-password bob": {"name": ["bob"]},
    "quorum register bob --key bob.pem": {"name": ["bob"], "key": ["bob.pem"]},
    "quorum register NAME": {"name": []},
    "quorum set user NUMBER": {"service": ["user"], "value": []},
    "mtls enforce or hsmctl mtls release": {},
    "mtls register FILE": {"file": []},
    "login reset bob": {"user": ["bob"]},
    "sync repair 0x1 --share 'a  b'": {"key": ["0x1"], "share": ["a  b"]},
    "client install-ca web1": {"host": ["web1"]},
    "doctor": {},
    "config check": {},
}
OWN = {
    f"backup list {CLUSTER}": ("backups", ""),
    "net explain --client web1": ("net", ""),
    "net probe --client web1": ("probe", ""),
    f"sync hold set {CLUSTER} --reason 'keys differ'": ("hold", "keys differ"),
    f"sync hold release {CLUSTER} --reason REASON": ("release", ""),
    f"sync evidence {CLUSTER} --out case.json": ("evidence", ""),
    "operation resume op-1 --region eu-west-1": ("resume", "op-1"),
    f"status {CLUSTER}": ("refresh", ""),
    "sync check": ("check", ""),
    f"sync check {CLUSTER} --via each-hsm": ("check", "--via each-hsm"),
}


async def test_every_fix_is_understood() -> None:
    async with opened() as stage:
        await stage.press("enter")
        screen = stage.app.current_screen
        for text in (*FORMS, *OWN):
            fix = fix_action(Fix.from_hint(join_text(" or ", map(parsed, text.split(" or hsmctl ")))))
            assert fix
            command, arguments = read_line(fix.line, screen.commands, screen)
            assert command, text
            if text in OWN:
                assert (command.name, arguments) == OWN[text]
            else:
                assert typed_values(forms.form(command.form), arguments) == FORMS[text], text
        for line, name in (("cluster lab", "cluster"), ("probe --local", "net probe"), ("timeline", "timeline")):
            assert (found := read_line(line, screen.commands, screen)[0])
            assert found.name == name
        assert (endless := read_line("sync watch", screen.commands, screen)[0])
        assert "run it in a shell" in why_refused(endless, screen)


@pytest.mark.usefixtures("form_commands")
async def test_a_command_that_no_screen_declares_opens_filled_in() -> None:
    async with opened(size=(120, 40)) as stage:
        await stage.press("enter", "2")
        await stage.enter("hsmctl --lab sync repair KEY --share ann")
        await stage.sees("Allow changes for 10 min?")
        await stage.pilot.press("enter")
        await stage.sees_line(f"$ hsmctl --lab sync repair KEY --share ann --cluster {CLUSTER}")
        await stage.pilot.press("escape")
        await stage.misses("$ hsmctl")
        await stage.enter(f"hsm remove {HSMS[0]} --region ap-south-1")
        await stage.sees("switch with :region ap-south-1 first")


ALLOW = AwsCommand(t"ec2 authorize-security-group-ingress")


@pytest.mark.parametrize(
    ("advice", "line", "copied"),
    [
        ("first ask, then run " + ALLOW + " && " + ALLOW + "; or wait", "", f"{ALLOW} && {ALLOW}"),
        ("it is locked: " + parsed("user unlock bob") + ", then wait", "user unlock bob", "hsmctl user unlock bob"),
        ("id=$(" + ALLOW + ") && " + ALLOW + "  # a caution", "", f"id=$({ALLOW}) && {ALLOW}"),
        (ADD_CLIENT, "client add", "hsmctl config set clients.NAME.host HOST"),
        (LiteralAwsCommand(t"ec2 create-nat-gateway help"), "", "aws ec2 create-nat-gateway help"),
        ("chmod 600 pin", "", "chmod 600 pin"),
    ],
)
def test_only_the_command_of_a_sentence_is_opened_or_copied(advice, line, copied) -> None:
    action = step_action(Fix.from_hint(advice))
    assert action.line == line
    assert action.copied == copied


@pytest.mark.usefixtures("form_commands")
async def test_the_condition_of_a_command_is_read_before_its_form_opens() -> None:
    action = step_action(Fix.from_hint("correct the PIN, then run " + parsed("login reset bob")))
    async with opened() as stage:
        stage.app.session.arming.arm()
        screen = stage.app.current_screen
        await open_fix(screen, screen.runner, action)
        await stage.sees("Correct the PIN, then run", "^j opens the command")
        await stage.pilot.press("ctrl+j")
        await stage.sees("$ hsmctl --lab login reset bob")


@pytest.mark.parametrize(
    "fix",
    [
        Fix(says="it is locked", command=parsed("user unlock bob")),
        Fix(says=parsed("user unlock bob") + ", then wait"),
        Fix(says="add a host: " + ADD_CLIENT),
    ],
)
def test_a_command_without_a_condition_opens_at_once(fix) -> None:
    assert not step_action(fix).is_read_first


def test_a_command_that_was_stored_as_text_is_copied() -> None:
    assert step_action(Fix(command="hsmctl doctor")).copied == "hsmctl doctor"


@pytest.mark.parametrize("noun", [noun.name for noun in NOUNS])
async def test_f_opens_or_copies_the_whole_fix_of_each_row_of_every_screen(noun, tmp_path, monkeypatch) -> None:
    world = healthy()
    for fault in ("net-acl", "key-missing", "user-locked", "client-ca"):
        FAULTS[fault](world)
    async with staged(world.hsmctl(world.context, folder=tmp_path), start_on="overview", every=NEVER) as stage:
        app = stage.app
        app.session.arming.arm()
        await stage.press("c")
        app.go(noun, app.session.fleet.cluster(CLUSTER), HSMS[0] if noun == "hsm" else "")
        await stage.settle()
        screen = app.current_screen
        performed = []

        async def perform(command, *_, **__):
            performed.append(command)

        monkeypatch.setattr(screen.runner, "perform", perform)
        monkeypatch.setattr(app, "check", lambda cluster, *_, **__: performed.append(cluster))
        for _ in screen.table.rows.shown:
            if advice := screen.runnable(str(screen.selected_fix)):
                await _check_fix(stage, advice, performed)
            screen.table.action_move(1)


async def _check_fix(stage, advice, performed) -> None:
    app = stage.app
    screen = app.screen
    performed.clear()
    app.copy_to_clipboard("")
    await screen.action_fix()
    await stage.until(lambda: performed or app.screen is not screen, advice)
    if isinstance(app.screen, StepWindow):
        await stage.pilot.press("ctrl+j")
        await stage.until(lambda: performed, advice)
    elif isinstance(app.screen, TextWindow) and screen.selected_fix.shell_line:
        assert app.clipboard in advice
        await asyncio.to_thread(subprocess.run, ["sh", "-nc", app.clipboard], check=True)
        assert app.clipboard.count(" && ") == advice.count(" && ")
        assert re.match(r"(\w+=\$\()?aws |hsmctl config ", app.clipboard)
    elif isinstance(app.screen, TextWindow):
        assert not re.search(r"^:|\b(aws|hsmctl) (?!help)[a-z].* --", advice)
    if app.screen is not screen:
        await stage.press("escape")


async def test_the_footer_names_what_f_does_for_the_selected_problem():
    world = healthy()
    FAULTS["net-tunnels"](world)
    async with opened(world, world.context) as stage:
        await stage.press("exclamation_mark")
        await stage.sees_line("f Show the blocked hop", "? Help")
        assert "hsmctl net explain" not in stage.text
        await stage.press("f")
        await stage.shows("net")


async def test_a_check_that_f_starts_is_announced():
    async with opened() as stage:
        await stage.press("1")
        screen = stage.app.current_screen
        await open_fix(screen, screen.runner, fix_action(Fix(command=Command("sync check", cluster=CLUSTER))))
        await stage.sees("Checking lab now; Sync shows the result")
