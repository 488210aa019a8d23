"""The commands that the errors of key commands advise are complete, and run as printed."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import click
import pytest
from support.key.key_token import working_in

import hsmctl
from hsmctl.base.errors import ExitCode
from hsmctl.key.commands.key import noun

PACKAGE = Path(hsmctl.__file__).parent
SOURCES = (
    *(
        "key/io/*.py",
        "key/certificates.py",
        "key/encryption.py",
        "key/*port*.py",
        "key/rules/import_templates.py",
        "key/key_pairs.py",
    ),
    *("key/refusals.py", "key/signatures.py", "key/wrapping.py", "token/*/*.py"),
    *("key/copy.py", "key/rotation.py", "key/rules/copy_rules.py"),
)
ADVICE = {
    advice
    for pattern in SOURCES
    for path in PACKAGE.glob(pattern)
    for advice in re.findall(r'(?<!b")hsmctl key ([^"|;,\n]+)', path.read_text())
    if "--help" not in advice
}


@pytest.mark.parametrize("advice", sorted(ADVICE))
def test_an_advised_command_has_all_that_it_requires(advice):
    command = noun
    words = advice.split()
    while isinstance(command, click.Group):
        command = command.get_command(click.Context(command), words.pop(0))
    context = click.Context(command)
    values, _, _ = command.make_parser(context).parse_args(words)
    assert [
        option.name for option in command.params if option.required and not isinstance(values.get(option.name), str)
    ] == []


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """Two tokens, so that a command without --on fails."""
    with working_in(tmp_path_factory.mktemp("hints"), ("alpha", "beta")) as world:
        world.key("generate aes --label 'my data' --extractable --on beta")
        Path("large").write_bytes(bytes(20_000))
        yield world


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("encrypt 'my data' large --algorithm aes-gcm --out none", ExitCode.USAGE),
        ("wrap 'my data' --by 'my data' --out none", ExitCode.DEVICE),
        ("export missing", ExitCode.CONFLICT),
    ],
)
def test_a_hint_runs_as_printed(world, line, code):
    refused = world.key(f"{line} --on beta", code)
    advice = re.search(r"hint: .*hsmctl (.*)", refused.err)[1]
    assert "--on beta" in advice
    assert world.run(*shlex.split(advice)).code == ExitCode.OK


def test_a_hint_keeps_the_context(world):
    assert (
        "hint: hsmctl key list --on beta --region eu-west-1\n"
        in world.key("export missing --on beta --region eu-west-1", ExitCode.CONFLICT).err
    )
