"""Key copies between two SoftHSM tokens by processes that kill themselves after a number of token calls.

`python mortal.py CALLS WORDS...` starts such a process.
"""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.token.softhsm_token import MODULE, PASSWORD, USER, make_token

from hsmctl.app.root import run
from hsmctl.base.secret import Secret
from hsmctl.base.settings import Settings
from hsmctl.connection import Connection
from hsmctl.token.io.agent_tokens import Tokens
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

STRANGER = "hsmctl-transport-of-somebody-else"
"""The label of a key that looks like a transport key of hsmctl, but is not in its journal."""

_MAIN = "import runpy, sys; sys.path.append(sys.argv.pop(1))\n"
_MAIN += "runpy.run_module('support.key.killed_copies', run_name='__main__')"


class Mortal:
    """Wraps an object and counts its method calls; kills the process after the last allowed one."""

    def __init__(self, real: Any, life: list[int]) -> None:
        self._real, self._life = real, life

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._real, name)
        if not callable(found):
            return Mortal(found, self._life)

        def call(*values: object, **named: object) -> object:
            answer = found(*values, **named)
            self._life[0] -= 1
            if self._life[0] == 0:
                os.kill(os.getpid(), signal.SIGKILL)
            return answer

        return call


class MortalTokens:
    """ports.Tokens whose calls are counted."""

    def __init__(self, real: Tokens, life: list[int]) -> None:
        self._real, self._life = real, life

    @contextmanager
    def open(self, replica: Replica, login: Login, deadline: float) -> Iterator[Any]:
        with self._real.open(replica, login, deadline) as token:
            yield Mortal(token, self._life)


@dataclass(frozen=True)
class Made:
    """The type of the key to copy."""

    words: tuple[str, ...]
    private: bool = False
    """Whether it is a private key, whose public key is copied too."""


KINDS = {
    "aes": Made(("aes",)),
    "hmac": Made(("generic", "--for", "hmac")),
    "rsa": Made(("rsa",), private=True),
    "ec": Made(("ec", "--size", "P-256"), private=True),
}
type Listed = dict[str, set[tuple[str, str | None]]]
"""URI and fingerprint of all objects, by token."""
type Run = Callable[[Sequence[str], int, Mapping[str, str]], tuple[int, str, str]]
"""Runs hsmctl in a process that kills itself after some calls (0: never); returns exit code, output and errors."""


def spawned(words: Sequence[str], calls: int, environ: Mapping[str, str]) -> tuple[int, str, str]:
    """Run a command in a new process."""
    command = [sys.executable, "-c", _MAIN, str(Path(__file__).parents[2]), str(calls), *words]
    ran = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
    return ran.returncode, ran.stdout, ran.stderr


class Copies:
    """Two tokens with a key to copy and other keys, and the commands to copy it."""

    words: tuple[str, ...] = ()
    """Options that select the context."""

    def __init__(self, folder: Path, kind: str = "aes", *, run: Run = spawned) -> None:
        self.folder, self.kind, self._run = folder, KINDS[kind], run
        configuration = make_token(folder / "softhsm", "alpha", "beta")
        (folder / "pin").write_text(PASSWORD)
        (folder / "pin").chmod(0o600)
        state = {"SOFTHSM2_CONF": str(configuration), "HSMCTL_CONFIG": str(folder / "config.toml")}
        self.environ = {**os.environ, **state, "HSMCTL_STATE_HOME": str(folder / "state"), "HSMCTL_CONTEXT": "two"}
        self.environ.pop("AWS_ENDPOINT_URL", None)  # the context has only tokens
        self._configure({"alpha": "", "beta": ""})
        self._configure({name: self._serial(name) for name in ("alpha", "beta")})
        for token in ("alpha", "beta"):
            self.generate(token, KINDS["aes"], STRANGER)
        self.source, self.target, self.confirmed = "alpha", "beta", "beta"
        self.prepare()
        self.generate(self.source, self.kind, "data", "--extractable")
        self.before = self.listed()

    def prepare(self) -> None:
        """Change source and target, if they are not alpha and beta."""

    def places(self) -> dict[str, tuple[str, ...]]:
        """All tokens whose objects are compared, with the options that select them."""
        return {name: ("--context", "two", "--on", name) for name in ("alpha", "beta")}

    def hsmctl(self, *words: str, calls: int = 0) -> str:
        """Run a command that must succeed; returns its output."""
        code, out, err = self._run(words, calls, self.environ)
        assert code == 0, err
        return out

    def listed(self) -> Listed:
        """List the objects of all tokens."""
        shown = ("-o", "json", "--query", "keys[].[uri, fingerprint]")
        found = {name: json.loads(self.hsmctl("key", "list", *at, *shown)) for name, at in self.places().items()}
        return {name: {(_plain(uri), material) for uri, material in rows} for name, rows in found.items()}

    def killed(self, calls: int, *words: str) -> bool:
        """Run a command, by default the copy; True if it was killed, False if it finished before."""
        code, _, err = self._run(words or self._copy(), calls, self.environ)
        assert code in (0, -signal.SIGKILL), err
        return code != 0

    def finished(self) -> None:
        """Resume or repeat the copy, and check that only the copy was added and nothing was lost."""
        begun = self.hsmctl("operation", "list", *self.words, "-o", "name").split()
        again = ("operation", "resume", *begun, "--confirm", self.confirmed, *self.words) if begun else self._copy()
        self.hsmctl(*again)
        now = self.listed()
        for place, before in self.before.items():
            came = now[place] - before
            assert now[place] >= before, f"{place} lost {before - now[place]}"
            # SoftHSM computes no check value for unwrapped keys, so only URIs are compared; hsmctl tested both keys.
            copied = {uri for uri, _ in self.before[self.source] if "object=data;" in uri}
            assert {uri for uri, _ in came} == (copied if place in self.copied_to() else set())

    def copied_to(self) -> tuple[str, ...]:
        """The tokens that have the copy."""
        return (self.target,)

    def forget(self) -> None:
        """Delete the copy."""
        at = self.places()[self.target]
        halves = ("data", *(("pkcs11:object=data;type=public",) if self.kind.private else ()))
        for half in halves[::-1]:
            self.hsmctl("key", "delete", half, *at, "--now", "once more", "--confirm", self.confirmed)

    def generate(self, token: str, made: Made, label: str, *more: str) -> None:
        """Create a key in a token."""
        self.hsmctl("key", "generate", *made.words, "--label", label, *self.places()[token], *more)

    def _copy(self) -> tuple[str, ...]:
        ends = ("--from", self.source, "--to", self.target, "--confirm", self.confirmed)
        return "key", "copy", "data", *ends, *self.words

    def _serial(self, name: str) -> str:
        return str(json.loads(self.hsmctl("token", "show", "--on", name, "-o", "json", "--query", "facts.serial")))

    def _configure(self, serials: dict[str, str]) -> None:
        entries = (ENTRY.format(name=name, serial=serial, folder=self.folder) for name, serial in serials.items())
        self.tokens = "".join(entries)
        (self.folder / "config.toml").write_text("[context.two]\n" + self.tokens)


def _plain(uri: str) -> str:
    """The URI of a key without its token."""
    return re.sub(r"token=[^;]*;", "", uri)


ENTRY = f"""
[[context.two.tokens]]
name = "{{name}}"
label = "{{name}}"
serial = "{{serial}}"
module = "{MODULE}"
user = "{USER}"
password = {{{{ file = "{{folder}}/pin" }}}}
"""


def main(calls: int, words: list[str]) -> int:
    """Run a command that kills its process after `calls` calls of a token, or never if 0."""

    def connect(settings: Settings, ask: Callable[[str], Secret]) -> Connection:
        connection = Connection(settings, ask)
        if calls:
            connection.tokens = MortalTokens(connection.tokens, [calls])
        return connection

    return run(words, connect)


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), sys.argv[2:]))
