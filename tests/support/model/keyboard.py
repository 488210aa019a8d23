"""An operator who stores no password, and types at the terminal of one of the model's machines."""

import io
import shlex
import sys
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD

from hsmctl.base.errors import ExitCode, NothingTyped
from hsmctl.base.secret import Secret, Source, SourceKind

PROMPT = Source(SourceKind.PROMPT)


class _Terminal(io.StringIO):
    def isatty(self):
        return True


@contextmanager
def _standard_input(stream):
    original = sys.stdin
    sys.stdin = stream
    try:
        yield
    finally:
        sys.stdin = original


class Keyboard:
    def __init__(self, machine):
        self.machine = machine
        self.answers = {}
        """What is typed for a user instead of the right password."""
        self.asked = []
        """The users whose passwords the last command asked for."""

    def store_nothing(self, **settings):
        context = self.machine.context
        typed = {"password": PROMPT, "passwords": dict.fromkeys(context.passwords, PROMPT)}
        self.machine.context = replace(context, **typed | settings)
        return self

    def run(self, line, *, confirmation="4d5e6f", stdin=True, stderr=True):
        """Run a command; `stdin` and `stderr` say which of them are terminals."""
        self.asked = []
        machine = self.machine
        world = SimpleNamespace(hsmctl=partial(machine.hsmctl, ask=self._answer))
        with _standard_input(_Terminal(f"{confirmation}\n") if stdin else io.StringIO()):
            ran = hsmctl(world, *shlex.split(line), context=machine.context, folder=machine.folder, terminal=stderr)
        assert ran.code != ExitCode.BUG, ran.err
        return ran

    def _answer(self, prompt):
        self.asked.append(prompt.owner)
        answer = self.answers.get(prompt.owner, ADMIN_PASSWORD)
        if not answer:
            raise NothingTyped(prompt, "nothing was typed")
        return Secret(answer)
