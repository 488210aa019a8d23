"""Every fix that a problem prints, and every shell command typed after `:`, opens filled in."""

from __future__ import annotations

import pytest
from support.screens.stage import opened
from support.suggested_commands import parsed
from support.world import CLUSTER, HSMS

from hsmctl.app import forms
from hsmctl.base.command import join_text
from hsmctl.base.fix import Fix
from hsmctl.screens.frame.command_form import typed_values
from hsmctl.screens.frame.fix import fix_action
from hsmctl.screens.frame.unavailable_command import read_line, why_refused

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
