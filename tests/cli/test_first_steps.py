"""At each step of connecting to a cluster, a command gives what it can and names the setting that gives more."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import REGION, World

from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry

FLAGS = Context(profile="prod", region=REGION)
SAVED = replace(FLAGS, name="prod", read_only=True)
SOURCE = replace(SAVED, clients=(ClientEntry(name="app1", source="10.0.0.9"),))
HOST = replace(SAVED, clients=(ClientEntry(name="app1", exec=("false",)),))
CODES = {"status --no-reach": 0, "sync check": 0, "key list": 2, "net explain": 2}
NEED_HOST = ("status --no-reach", "sync check", "key list")


@pytest.mark.parametrize(
    ("context", "lines", "advice"),
    [
        (FLAGS, CODES, "hsmctl config set"),
        (SAVED, NEED_HOST, "hsmctl config setup"),
        (SAVED, ["net explain"], "config set clients.NAME.source INSTANCE"),
        (SOURCE, NEED_HOST, "hsmctl config setup"),
        (HOST, ["net explain"], "config set clients.app1.source INSTANCE"),
        (HOST, ["sync check"], "config set user USER password "),
        (HOST, ["key list"], "add a crypto user: hsmctl config setup"),
    ],
)
def test_the_next_setting_is_named(context, lines, advice) -> None:
    for line in lines:
        ran = hsmctl(World(), *line.split(), context=context)
        assert advice in ran.err, line
        assert "module" not in ran.err
        assert ran.code == CODES[line], ran.out


@pytest.mark.parametrize("name", ["", "mine"])
def test_key_list_offers_softhsm_and_allows_changes_only_in_a_new_context(name) -> None:
    hint = hsmctl(World(), "key", "list", context=Context(name=name)).err
    assert "hsmctl config set tokens.softhsm.module /" in hint
    assert ("read_only false" in hint) is (not name)
