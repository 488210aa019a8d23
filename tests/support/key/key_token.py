"""Two unrelated SoftHSM tokens, and the command line with real agents.

An agent is started once for each token and kept, which saves time. The tests of the interface `Tokens` cover the start.
"""

import json
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, chdir, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from threading import Lock

import pytest
from support.command_run import SCRATCH, Ran, hsmctl
from support.schema_check import validate
from support.token.softhsm_token import MODULE, PASSWORD, USER, make_token
from support.world import World

from hsmctl.base.clock import SystemClock
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.settings import Context, Settings
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.connection import Connection
from hsmctl.token.io.agent_channel import AGENT
from hsmctl.token.io.agent_tokens import Token, Tokens
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key, KeyKind, KeySpec
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.transport_name import PREFIX

LOGIN = Login(USER, Secret(PASSWORD))
_LONG = 600.0


def _generate_quickly(token: Token, spec: KeySpec) -> tuple[Key, ...]:
    """SoftHSM takes a second to find the RSA key of each copy or import. Tests on a live lab keep the real size."""
    if spec.kind is KeyKind.RSA and spec.label.startswith(PREFIX):
        assert spec.size == "3072"
        spec = replace(spec, size="1024")
    return Token.generate(token, spec)


class HeldTokens:
    """The interface `Tokens` with agents that are kept from one opening to the next."""

    def __init__(
        self, folder: Path, names: tuple[str, ...], *, fresh: bool = True, agent: tuple[str, ...] = AGENT
    ) -> None:
        self.stack = ExitStack()
        self._held: dict[str, Token] = {}
        self._alone = {name: Lock() for name in names}
        for name in names:
            with pytest.MonkeyPatch.context() as patch:
                made = make_token(folder / name, name) if fresh else folder / name / "softhsm2.conf"
                patch.setenv("SOFTHSM2_CONF", str(made))
                replica = Replica(name=name, address=f"module:{MODULE}?token={name}")
                tokens = Tokens(SystemClock(), folder / "locks", command=agent)
                opened = tokens.open(replica, LOGIN, time.monotonic() + _LONG)
                self._held[name] = self.stack.enter_context(opened)
                self._held[name].generate = partial(_generate_quickly, self._held[name])

    def mirror(self, name: str, original: str) -> None:
        """Let one token be reached as another, like the HSMs of a cluster, which are used one after the other."""
        self._held[name], self._alone[name] = self._held[original], self._alone[original]

    def replace(self, name: str, token: Token) -> None:
        """Let this name mean another token."""
        self._held[name] = token

    @contextmanager
    def open(self, replica: Replica, login: Login, deadline: float) -> Iterator[Token]:
        with self._alone[replica.name]:
            yield self._held[replica.name]

    def load(self, replica: Replica, deadline: float) -> None:
        """The library is loaded already."""

    def __getitem__(self, name: str) -> Token:
        return self._held[name]


class TokenWorld(World):
    """The connection as it is shipped, with two tokens."""

    def __init__(
        self, folder: Path, names: tuple[str, ...] = ("alpha", "beta"), agent: tuple[str, ...] = AGENT
    ) -> None:
        super().__init__()
        self.folder = folder
        self.real = HeldTokens(folder, names, agent=agent)
        (folder / "pin").write_text(PASSWORD)
        (folder / "pin").chmod(0o600)
        self.context = Context(name="onprem", tokens=tuple(map(self._entry, names)))

    def hsmctl(
        self,
        context: Context | None = None,
        *,
        folder: Path = SCRATCH,
        ask: Callable[[str], Secret] = lambda _: Secret("correct horse"),
    ) -> Connection:
        chosen = context or self.context
        connection = Connection(
            Settings(context=chosen, state_folder=self.folder / "state", lab_home=self.folder / "lab"), ask
        )
        connection.tokens = self.real
        return connection

    def run(self, *words: str, context: Context | None = None, terminal: bool = False) -> Ran:
        """Run a command; JSON output is checked against its schema."""
        ran = hsmctl(self, *words, context=context, folder=self.folder, terminal=terminal)
        if "json" in words and ran.out:
            name = ran.document["schema"].removeprefix("hsmctl/")
            validate(ran.document, name)
        return ran

    def ok(self, *words: str) -> Ran:
        """Run a command that must succeed, by default on the first token."""
        ran = self.run(*words, *(() if {"--on", "--from"} & {*words} else ("--on", "alpha")))
        assert ran.code == 0, ran.err
        return ran

    def key(self, line: str, code: int = 0, says: str = "") -> Ran:
        """Run `hsmctl key` with this line, and expect an exit code and a part of the output."""
        ran = self.run("key", *shlex.split(line))
        assert ran.code == code, (line, ran.code, ran.out, ran.err)
        assert says in ran.out + ran.err, (line, ran.code, ran.out, ran.err)
        return ran

    def made(self, line: str, data: bytes = b"") -> bytes:
        """The output file of `hsmctl key`; the data is in the file `in`."""
        Path("in").write_bytes(data)
        self.key(f"{line} --out out")
        made = Path("out").read_bytes()
        Path("out").unlink()
        return made

    def recorded(self) -> list[dict[str, object]]:
        return [json.loads(line) for line in (self.folder / "state" / "journal.jsonl").read_text().splitlines()]

    def _entry(self, name: str) -> TokenEntry:
        source = Source(SourceKind.FILE, (str(self.folder / "pin"),))
        serial = self.real[name].objects.describe().serial
        return TokenEntry(name=name, module=MODULE, label=name, user=USER, password=source, serial=serial)


@contextmanager
def working_in(
    folder: Path, names: tuple[str, ...] = ("alpha",), agent: tuple[str, ...] = AGENT
) -> Iterator[TokenWorld]:
    """A world whose folder is the current one."""
    with chdir(folder):
        world = TokenWorld(folder, names, agent)
        with world.real.stack:
            yield world


def tool(folder: Path, *words: str, stdin: bytes = b"") -> bytes:
    """The output of another program, which must succeed."""
    run = subprocess.run(words, cwd=folder, input=stdin, capture_output=True, check=False)
    assert run.returncode == 0, (words, run.stdout[-600:], run.stderr[-600:])
    return run.stdout
