"""A printed command can be pasted: it ends its line, and keeps what was typed."""

import io
import re
from pathlib import Path

import pytest

import hsmctl
from hsmctl.base.command import Command, ShellContext, advice_lines, waive
from hsmctl.base.errors import Conflict
from hsmctl.cli.output import Format, Output


def test_an_alternative_to_a_command_has_its_own_line():
    advice = "wait, or run " + Command("hsm add", cluster="orders") + ", or " + waive("--allow-outage")
    lines = ["hint: wait, or run hsmctl hsm add orders", "      or --allow-outage REASON"]
    assert advice_lines("hint: ", advice) == lines


@pytest.mark.parametrize(
    ("typed_options", "options", "expected"),
    [
        ({"--confirm": "orders"}, {"--admit": "sg-1"}, "orders --ca-key ca.key --confirm orders --admit sg-1"),
        ({"--confirm": "orders"}, {"--confirm": "cluster-a"}, "cluster-a --ca-key ca.key --confirm cluster-a"),
        ({}, {"--confirm": "cluster-a"}, "cluster-a --ca-key ca.key"),
    ],
)
def test_a_repeated_command_is_confirmed_if_the_typed_one_was(typed_options, options, expected):
    typed = Command("cluster up", "orders", cluster=None, options={"--ca-key": "ca.key", **typed_options})
    again = Command("cluster up", "cluster-a", cluster=None, options=options, repeats=True)
    assert again.in_context(ShellContext(typed=typed)) == f"hsmctl cluster up {expected}"


@pytest.mark.parametrize("output_format", [Format.JSON, Format.NAGIOS])
def test_in_one_line_an_alternative_is_a_comment(output_format):
    stream = io.StringIO()
    hint = Command("hsm add", cluster="orders") + ", or " + waive("--allow-outage")
    Output(stdout=stream, stderr=stream, environ={}, format=output_format).error(Conflict("too few", "", hint), 5)
    assert "hsmctl hsm add orders # or --allow-outage REASON" in stream.getvalue()


def test_every_named_log_includes_the_files_with_a_date():
    sources = [path for path in Path(hsmctl.__file__).parent.rglob("*.py") if "lab" not in path.parts[-3:]]
    endings = re.findall(r"/opt/cloudhsm/run/\S+?\.log(.)", "".join(path.read_text() for path in sources))
    assert set(endings) == {"*", "."}


def test_a_remark_after_a_comma_has_its_own_line():
    advice = Command("doctor", cluster=None) + ", for a bug report"
    assert advice_lines("next: ", advice) == ["next: hsmctl doctor", "      for a bug report"]
