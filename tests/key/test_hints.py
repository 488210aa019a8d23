"""The commands that the errors of key commands advise are complete, and run as printed."""

import re
import shlex
from pathlib import Path

import pytest
from support.key.key_token import working_in

from hsmctl.base.errors import ExitCode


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
