"""Tests what only a terminal gets: rendered pages of the manual, and the line that shows progress."""

import os
import pty
import re
import subprocess
import sys
import termios
from contextlib import contextmanager, suppress

import click
import pytest
from support.command_run import hsmctl
from support.world import World

from hsmctl.base.manual_pages import MANUAL
from hsmctl.cli.markdown_text import render_markdown

PAGE = """\
# Title

Some **bold** words and `a command` in a [page](sync.md).

| Option | Meaning |
|---|---|
| `--replica` | compare only this HSM, token or cluster, and no other one |

```console
$ hsmctl --lab sync check --via lab-node --deep --require proved
```
"""
SLOW_COMMAND = """\
import fcntl, sys, termios, time
from hsmctl.base.progress import PROGRESS
from hsmctl.cli.output import Output
fcntl.ioctl(2, termios.TIOCSCTTY, 0)
out = Output(stdout=sys.stdout, stderr=sys.stderr, environ={"TERM": "xterm"}, colour=False)
with out.progress("key list"):
    PROGRESS.debug("2 of 3 answered")
    sys.stdin.readline()
    out.text(["answer"])
"""
PROMPTING = """\
import fcntl, termios
from concurrent.futures import ThreadPoolExecutor
from hsmctl.base.errors import UsageError
from hsmctl.cli.secret_prompt import ask
fcntl.ioctl(0, termios.TIOCSCTTY, 0)
try:
    print(({call}).reveal())
except UsageError as error:
    print(error.why)
"""


def test_markdown_is_laid_out_between_words_and_commands_stay_whole() -> None:
    assert click.unstyle(render_markdown(PAGE, 40)).splitlines() == [
        *("Title", ""),
        *("Some bold words and a command in a page", "(hsmctl help sync).", ""),
        "Option     Meaning",
        "---------  -----------------------------",
        "--replica  compare only this HSM, token",
        "           or cluster, and no other one",
        "",
        "    $ hsmctl --lab sync check --via lab-node --deep --require proved",
    ]


def test_a_url_stays_on_one_line() -> None:
    shown = render_markdown("See [the guide](https://docs.aws.amazon.com/cloudhsm/latest/userguide/).", 40)
    assert shown.splitlines() == ["See the guide", "(https://docs.aws.amazon.com/cloudhsm/latest/userguide/)."]


@pytest.mark.parametrize("columns", [24, 79])
def test_no_word_of_a_page_is_cut_or_lost(columns: int) -> None:
    source = (MANUAL / "limits.md").read_text()
    shown = click.unstyle(render_markdown(source, columns))
    assert set(re.findall(r"[A-Za-z]+", re.sub(r"```\w+|\]\(.*?\)", "", source))) <= {
        *re.findall(r"[A-Za-z]+", shown),
        *(word for head in re.findall(r"^\|(.*?)\|.*\n\|-", source, re.M) for word in head.split()),
    }


def test_a_link_to_a_named_section_is_shown_as_the_command_for_that_section() -> None:
    shown = render_markdown("[Tour](lab.md#tour), [journal](changes.md#the-journal)", 100)
    assert shown == "Tour (hsmctl help tour), journal (hsmctl help changes)\n"


def test_a_page_is_rendered_only_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LINES", "1000")
    assert hsmctl(World(), "help", "limits").out == (MANUAL / "limits.md").read_text()
    assert hsmctl(World(), "help", "limits", terminal=True).out.startswith("\x1b[1mLimits")
    assert hsmctl(World(), "help", "limits", "--no-color", terminal=True).out.startswith("Limits\n")


def test_a_silent_command_shows_its_progress_and_erases_it_before_the_answer() -> None:
    ours, theirs = pty.openpty()
    command = [sys.executable, "-X", "utf8", "-c", SLOW_COMMAND]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=theirs, stderr=theirs, start_new_session=True
    ) as child:
        os.close(theirs)
        seen = os.read(ours, 1000)
        child.communicate(b"\n")
    with suppress(OSError):
        while part := os.read(ours, 1000):
            seen += part
    os.close(ours)
    assert re.search(r"● key list \(\d+ ?s\): 2 of 3 answered\r\r\x1b\[Kanswer\r\n$", seen.decode())


def test_a_prompt_goes_to_a_redirected_standard_error_and_to_the_terminal() -> None:
    ours, theirs = pty.openpty()
    command = [sys.executable, "-c", "from hsmctl.cli.secret_prompt import ask; ask('PIN')"]
    with subprocess.Popen(command, stdin=theirs, stderr=subprocess.PIPE, start_new_session=True) as child:
        on_standard_error = child.stderr.read(5)
        os.write(ours, b"typed\n")
        on_terminal = os.read(ours, 5)
        child.communicate()
    os.close(theirs)
    os.close(ours)
    assert on_standard_error == b"PIN: "
    assert on_terminal == b"PIN: "
    assert child.returncode == 0


@contextmanager
def at_a_prompt(call="ask('PIN')"):
    """Yield the keyboard's end of a terminal at which a program has prompted, and that program."""
    ours, theirs = pty.openpty()
    command = [sys.executable, "-X", "utf8", "-c", PROMPTING.format(call=call)]
    with subprocess.Popen(
        command, stdin=theirs, stdout=subprocess.PIPE, stderr=theirs, start_new_session=True, text=True
    ) as child:
        try:
            assert os.read(ours, 5) == b"PIN: "
            yield ours, child
        finally:
            child.kill()
            os.close(theirs)
            os.close(ours)


@pytest.mark.parametrize("call", ["ask('PIN')", "ThreadPoolExecutor().submit(ask, 'PIN').result()"])
def test_a_prompt_hides_the_secret_again_after_the_shell_has_switched_the_echo_on(call: str) -> None:
    with at_a_prompt(call) as (terminal, child):
        as_after_fg = termios.tcgetattr(terminal)
        as_after_fg[3] |= termios.ECHO
        termios.tcsetattr(terminal, termios.TCSANOW, as_after_fg)
        assert os.read(terminal, 5) == b"PIN: "
        os.write(terminal, "sécret\n".encode())
        assert child.communicate()[0] == "sécret\n"
        assert os.read(terminal, 100) == b"\r\n"
        assert termios.tcgetattr(terminal) == as_after_fg


def test_a_prompt_refuses_bytes_that_are_no_text() -> None:
    with at_a_prompt() as (terminal, child):
        os.write(terminal, b"s\xe9cret\n")
        assert child.communicate()[0] == "what was typed is not utf-8, so it was not used\n"
