"""Every value in a shell line is quoted, and none by hand."""

import ast
import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from support.prompt_shell import words_at_prompt

from hsmctl.base.command import AwsCommand, Blank, ShellCommand, ShellContext
from hsmctl.base.shell_lines import posix_line, shell_line
from hsmctl.base.stored_commands import restore_advice, store_advice
from hsmctl.net.rules.cidr import Cidr

ROOT = Path(__file__).parents[2]
QUOTING = {"shell_word", "shlex.quote", "shlex.join", "quote", "join"}
MAY_CALL_TEMPLATE = {"hsmctl/base/stored_commands.py"}
"""`Template(text)` takes text as already quoted, which only a stored command is."""
HOSTILE = ["", "a b", "it's", "$(id)", "`id`", "~", "*", "=ls", "a;b", "a\nb", "\x1b[2J", "{a,b}"]


@pytest.mark.parametrize("value", HOSTILE)
def test_a_value_in_a_printed_line_is_one_word(value):
    line = shell_line(t"hsmctl {value} --name={value}")
    assert line.isprintable()
    assert words_at_prompt(line) == ["hsmctl", value, f"--name={value}"]


@pytest.mark.parametrize("value", HOSTILE)
def test_sh_and_shlex_read_a_value_as_one_word(value):
    line = posix_line(t"printf %s. {value}")
    assert subprocess.check_output(["sh", "-c", line], text=True) == f"{value}."
    assert shlex.split(line) == ["printf", "%s.", value]


@pytest.mark.parametrize("line_of", [shell_line, posix_line])
@pytest.mark.parametrize(
    ("template", "line"),
    [
        (t"key=$(cat ~/{'a b'}) && use $key {Blank('NAME')}", "key=$(cat ~/'a b') && use $key NAME"),
        (t"chmod {0o600:o} {Path('/a b')}", "chmod 600 '/a b'"),
        (t"echo {'a'!r}", "echo " + shlex.quote("'a'")),
        (t"rm {['a b', 'c']} {('d',)}", "rm 'a b' c d"),
        (t"route {Cidr.parse('10.0.0.0/30')}", "route 10.0.0.0/30"),
        (t"ls{t''} {t'-l {"a b"}'}", "ls -l 'a b'"),
        (t"env {[t'{name}={"a b"}' for name in 'AB']}", "env A='a b' B='a b'"),
    ],
)
def test_only_values_are_quoted(line_of, template, line):
    assert line_of(template) == line


def test_a_command_of_another_program_quotes_its_values():
    assert ShellCommand(t"ssh {'a b'}") == "ssh 'a b'"


def test_an_aws_command_quotes_its_values_once_on_its_way_through_the_journal():
    command = AwsCommand(t"s3api put-bucket-acl --bucket {'a b'} --acl $acl")
    stored = json.loads(json.dumps(store_advice({"fix": command})))
    assert stored["advice"] == [
        [{"aws": "s3api put-bucket-acl --bucket 'a b' --acl $acl", "region": "", "account": ""}]
    ]
    restored = restore_advice(stored)["fix"].in_context(ShellContext(aws_options={"--profile": "ops"}))
    assert restored == "aws s3api put-bucket-acl --bucket 'a b' --acl $acl --profile ops"


def hand_quoting(source):
    """The calls that quote a value inside an f-string or a template string. `quote` can also be that of URLs."""
    names = QUOTING if "from shlex import" in source else QUOTING - {"quote", "join"}
    fields = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FormattedValue | ast.Interpolation))
    calls = (node for field in fields for node in ast.walk(field) if isinstance(node, ast.Call))
    return [ast.unparse(call) for call in calls if ast.unparse(call.func) in names]


def product_sources():
    files = (*ROOT.glob("hsmctl/**/*.py"), *ROOT.glob("screens/**/*.py"))
    return {str(file.relative_to(ROOT)): file.read_text() for file in files if file.parent != ROOT / "hsmctl/agent"}


def test_no_value_is_quoted_by_hand_inside_a_string():
    sources = {path: source for path, source in product_sources().items() if re.search("shlex|shell_word", source)}
    assert {path: calls for path, source in sources.items() if (calls := hand_quoting(source))} == {}


def test_no_plain_text_passes_for_a_template():
    sources = {path: source for path, source in product_sources().items() if "templatelib" in source}
    assert {path for path, source in sources.items() if re.search(r"\bTemplate\(", source)} == MAY_CALL_TEMPLATE


@pytest.mark.parametrize(
    "source",
    [
        'f"ls {shell_word(path)}"',
        't"ls {shlex.quote(path)}"',
        'f"exec {shlex.join(words).strip()}"',
        'from shlex import quote\nf"ls {quote(path)}"',
    ],
)
def test_each_form_of_hand_quoting_is_found(source):
    assert hand_quoting(source)
