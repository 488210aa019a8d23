"""A printed command can be pasted: it ends its line, and keeps what was typed."""

import io
import re
from pathlib import Path

import pytest
from support.prompt_shell import words_at_prompt
from support.suggested_commands import comment_faults

import hsmctl
from hsmctl.base.command import Command, ShellContext, advice_lines, waive
from hsmctl.base.errors import Conflict
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.cli.output import Format, Output
from hsmctl.cli.problem_text import ProblemText, problem_lines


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


ADD = Command("hsm add", cluster="orders")


@pytest.mark.parametrize(
    ("output_format", "after", "printed"),
    [
        (Format.JSON, ", or --allow-outage REASON", '"hsmctl hsm add orders # or --allow-outage REASON"'),
        (Format.JSON, "  # this is billed", '"hsmctl hsm add orders  # this is billed"'),
        (Format.NAGIOS, ", or --allow-outage REASON", "next: hsmctl hsm add orders\n"),
        (Format.NAGIOS, "  # this is billed", "next: this is billed: hsmctl hsm add orders\n"),
        (Format.TABLE, "  # this is billed", "hint: hsmctl hsm add orders\n      this is billed\n"),
    ],
)
def test_only_json_has_a_comment(output_format, after, printed):
    stream = io.StringIO()
    output = Output(stdout=stream, stderr=stream, environ={}, format=output_format)
    output.error(Conflict("too few", "", ADD + after), 5)
    assert printed in stream.getvalue()


@pytest.mark.parametrize(
    "after",
    [" adds one", "; restart it", ". If not, wait", " (billed)", "  # it's billed; or not", " or " + ADD, ", " + ADD],
)
def test_the_line_of_a_command_can_be_pasted_whatever_follows_it(after):
    first, second = advice_lines("", ADD + after)
    assert words_at_prompt(first) == ["hsmctl", *ADD.words]
    assert second == after.lstrip(" ;.,#")


@pytest.mark.parametrize("after", [" && " + ADD, "; " + ADD, " | tee added", " > added", " --az a"])
def test_a_shell_line_stays_whole(after):
    assert advice_lines("", ADD + after) == [ADD + after]


def test_the_shell_of_the_tests_takes_no_comment():
    assert words_at_prompt("hsmctl status # why") == ["hsmctl", "status", "#", "why"]


@pytest.mark.parametrize(("line", "faults"), [("next: aws sso login  # first", 1), ("hsmctl key show 'a # b'", 0)])
def test_the_shared_check_finds_a_comment(line, faults):
    assert len(comment_faults(["status"], [line])) == faults


def test_every_named_log_includes_the_files_with_a_date():
    sources = [path for path in Path(hsmctl.__file__).parent.rglob("*.py") if "lab" not in path.parts[-3:]]
    endings = re.findall(r"/opt/cloudhsm/run/\S+?\.log(.)", "".join(path.read_text() for path in sources))
    assert set(endings) == {"*", "."}


def test_a_remark_after_a_comma_has_its_own_line():
    advice = Command("doctor", cluster=None) + ", for a bug report"
    assert advice_lines("next: ", advice) == ["next: hsmctl doctor", "      for a bug report"]


@pytest.mark.parametrize(
    ("before", "after", "lines"),
    [
        ("run ", "; otherwise wait", ["  Run hsmctl doctor", "  otherwise wait."]),
        ("run ", "", ["  Run hsmctl doctor"]),
        ("run ", ".", ["  Run hsmctl doctor"]),
        ("", " shows why.", ["  hsmctl doctor", "  shows why."]),
    ],
)
def test_a_command_in_the_explanation_of_a_step_ends_its_line(before, after, lines):
    step = Fix(says=before + Command("doctor", cluster=None) + after, command=Command("status", cluster=None))
    _, *printed = problem_lines([ProblemText(mark=Mark.ATTENTION, says="late", steps=(step,))])
    assert printed == [*lines, "  next: hsmctl status"]
