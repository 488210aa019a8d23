"""Every value in a shell line is quoted."""

import shlex
import subprocess
from pathlib import Path

import pytest
from support.prompt_shell import words_at_prompt

from hsmctl.base.command import Blank
from hsmctl.base.shell_lines import posix_line, shell_line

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
        (t"ls{t''} {t'-l {"a b"}'}", "ls -l 'a b'"),
        (t"env {[t'{name}={"a b"}' for name in 'AB']}", "env A='a b' B='a b'"),
    ],
)
def test_only_values_are_quoted(line_of, template, line):
    assert line_of(template) == line
