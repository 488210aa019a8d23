"""Tokens stand beside clusters, also in a context without AWS, and key commands go to the selected one."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.screens.stage import NEVER, opened, staged
from support.world import CLUSTER, World, aes, aws_context

from hsmctl.app import forms
from hsmctl.base.errors import Denied, PinRefused, Unreachable, UsageError
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context, Settings
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.connection import Connection
from hsmctl.screens import named_screen
from hsmctl.screens.frame.base_screen import token_values
from hsmctl.screens.state.content.token_reader import TokenReader
from hsmctl.screens.state.content.token_steps import token_steps
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.views.key.screen import KEYS
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.replicas.compared_key import ComparedKey

pytestmark = pytest.mark.extended

DEV = TokenEntry(name="dev", module="/usr/lib/softhsm/libsofthsm2.so")
SPARE = replace(DEV, name="spare")


class NoAws:
    """Fails the test at any use of AWS."""

    def __getattr__(self, name: str):
        raise AssertionError(f"AWS was asked for {name}")


def without_aws(*tokens: TokenEntry):
    world = World()
    world.aws = NoAws()
    world.tokens.held = {"dev": [aes("desk-key"), aes("both")], "spare": [aes("both")]}
    return world, world.hsmctl(Context(name="soft", tokens=tokens))


@pytest.mark.parametrize(
    ("settings", "only_tokens"),
    [
        ({}, True),
        ({"tokens": ()}, False),
        ({"region": "eu-central-1"}, False),
        ({"user": "app"}, False),
        ({"subnets": {"eu-central-1a": "subnet-1"}}, False),
        ({"customer_ca": Path("ca.crt")}, False),
        ({"tokens": (DEV, replace(SPARE, cluster=CLUSTER))}, False),
        ({"tokens": (replace(DEV, module="/opt/cloudhsm/lib/libcloudhsm_pkcs11.so"),)}, False),
    ],
)
def test_aws_is_left_alone_only_where_no_setting_speaks_of_it(settings, only_tokens) -> None:
    assert has_only_tokens(replace(Context(tokens=(DEV,)), **settings)) is only_tokens


async def test_a_context_with_one_token_opens_on_its_keys_and_never_asks_aws() -> None:
    _, connection = without_aws(replace(DEV, password=Source(SourceKind.COMMAND, ("echo", "123456"))))
    async with staged(connection, every=NEVER, start_on="overview") as stage:
        await stage.sees("soft › dev", "desk-key", "All passed the rules for keys", "Covers all 2 keys")
        assert "every HSM" not in stage.text
        await stage.press("n")
        await stage.sees("Network cannot be shown: the context has only tokens")
        assert not {"net", "metrics", "fleet"} & {offer.command.name for offer in stage.app.screen.menu.offers()}
        await stage.press("0")
        await stage.sees("Logged in to 1 token")


async def test_several_tokens_are_listed_compared_and_each_gets_its_own_commands() -> None:
    world, connection = without_aws(DEV, SPARE)
    async with staged(connection, (120, 40), every=NEVER, start_on="overview") as stage:
        await stage.sees_line("spare", "not read; enter asks for its PIN")
        await stage.press("down", "enter")
        await stage.sees("soft › spare", "both")
        assert "desk-key" not in stage.text
        assert stage.app.current_screen.form_values(forms.form(("key", "delete")))["on"] == ("spare",)
        await stage.press("s", "c")
        await stage.sees("spare lacks key desk-key", "1 problem", "Restore it on spare from a backup")
        await stage.press("escape")
        await stage.sees_line("spare", "lacks desk-key")
        assert stage.app.current_screen.selected_id == "spare"
        world.tokens.held["spare"].append(aes("desk-key"))
        stage.app.look_anew()
        await stage.sees("no differences")


def test_every_key_command_has_a_field_for_the_token() -> None:
    for command in KEYS:
        if command.form:
            assert list(token_values(forms.form(command.form), "dev").values()) == [("dev",)], command.name


async def test_a_token_stands_beside_the_clusters_also_when_aws_does_not_answer() -> None:
    world = World()
    world.aws.error = Unreachable("cannot reach STS", "timed out", "check the network")
    async with opened(world, replace(aws_context(), tokens=(DEV,))) as stage:
        await stage.sees("Clusters and tokens", "cannot reach STS")
        await stage.press("enter")
        await stage.sees("prod › dev", "db-kek-000")


async def test_tokens_beside_clusters_are_compared_without_aws() -> None:
    world, _ = without_aws()
    world.plane.error = Unreachable("cannot reach CloudHSM", "timed out")
    context = Context(name="prod", tokens=(DEV, SPARE), clusters=(CLUSTER,))
    session = ContextSession(world.hsmctl(context), lambda _: None)
    await session.check_tokens()
    assert session.fleet.token_check.error is None
    assert session.fleet.token_check.report.differences


async def test_a_pin_that_one_token_refused_is_not_tried_on_another(tmp_path: Path) -> None:
    pin = tmp_path / "pin"
    pin.write_text("123456")
    pin.chmod(0o600)
    source = Source(SourceKind.FILE, (str(pin),))
    world, connection = without_aws(replace(DEV, password=source), replace(SPARE, password=source))
    world.tokens.errors["dev"] = PinRefused("dev", "wrong PIN", "correct it")
    dev, spare = ContextSession(connection, lambda _: None).tokens
    reader = TokenReader()
    with pytest.raises(Denied, match="wrong PIN"):
        await reader.read(dev)
    with pytest.raises(Denied, match="token dev refused the same PIN"):
        await reader.read(spare)


async def test_a_denial_that_is_not_about_the_pin_keeps_no_other_token_closed(tmp_path: Path) -> None:
    pin = tmp_path / "pin"
    pin.touch(0o600)
    pin.write_text("123456")
    source = Source(SourceKind.FILE, (str(pin),))
    world, connection = without_aws(replace(DEV, password=source), replace(SPARE, password=source))
    world.tokens.errors["dev"] = Denied("app1", "no SSH key was accepted")
    dev, spare = ContextSession(connection, lambda _: None).tokens
    reader = TokenReader()
    with pytest.raises(Denied, match="SSH"):
        await reader.read(dev)
    assert await reader.read(spare)


@pytest.mark.parametrize(
    ("attributes", "other_cell", "command"),
    [
        ({"extractable"}, Cell.MISSING, "hsmctl key copy "),
        (set(), Cell.MISSING, ""),
        ({"extractable"}, Cell.DIFFERENT, ""),
    ],
)
def test_only_an_extractable_key_that_is_just_missing_is_advised_to_be_copied(attributes, other_cell, command) -> None:
    key = replace(aes("desk-key"), attributes=frozenset(attributes))
    cells = (Cell.MISSING, Cell.REPORTED, other_cell)
    row = ComparedKey(identity=key.identity, algorithm="AES-256", cells=cells, holdings=((), (key,), ()))
    (step,) = token_steps(row, ("spare", "dev", "third"))
    assert step.command[:16] == command
    assert step.command.endswith("--from dev --to spare") == bool(command)


async def test_the_ui_begins_on_the_token_that_the_command_line_names() -> None:
    _, connection = without_aws(DEV, SPARE)
    async with staged(
        connection, every=NEVER, start_on="overview", first_screen=named_screen(("keys", "spare"))
    ) as stage:
        await stage.sees("soft › spare", "both")
    for words, why in ((("kees",), "it does not exist"), (("token", "dev"), "it takes no name")):
        with pytest.raises(UsageError, match=why):
            named_screen(words)


def test_wrong_aws_settings_stop_neither_changes_nor_checks_of_tokens(tmp_path: Path) -> None:
    context = Context(name="soft", tokens=(DEV,), endpoint_url="http://127.0.0.1:9")
    connection = Connection(Settings(context=context, state_folder=tmp_path, lab_home=tmp_path), ask=None)
    assert (list(connection.operations.all()), connection.aws_requests) == ([], 0)
    with pytest.raises(UsageError, match="localhost"):
        connection.account.clusters()


async def test_the_only_token_waits_for_a_key_if_its_pin_must_be_typed() -> None:
    _, connection = without_aws(DEV)
    async with staged(connection, every=NEVER, start_on="overview") as stage:
        await stage.sees("enter asks for its PIN")
        await stage.press("enter")
        await stage.sees("desk-key")
