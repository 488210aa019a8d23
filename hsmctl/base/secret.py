"""Secrets and their sources.

A `Secret` is never printed, logged or pickled, and is compared in constant time. Settings contain only its `Source`;
`read_secret` reads the value when it is needed.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Self, assert_never, final
from weakref import WeakValueDictionary

from hsmctl.base.errors import Denied, Unreachable, UsageError
from hsmctl.base.text_file import decoded, lookalike, read_limited
from hsmctl.base.text_format import shell_word

_SHOWN = "•••"
_ENCRYPTED = frozenset({"SecretService", "libsecret", "kwallet", "macOS", "Windows"})
"""The modules of `keyring.backends` that encrypt passwords."""
_FORMS = (
    '{ prompt = true }, { file = "…" }, { fd = 3 }, { keyring = ["service", "user"] }, { command = ["…"] }, '
    '{ secretsmanager = "…" }, { ssm = "…" }'
)


@final
class Secret:
    """A PIN, password or passphrase; only `reveal` returns its value."""

    __slots__ = ("__weakref__", "_value")

    def __init__(self, value: str) -> None:
        self._value = value
        _LIVE[id(self)] = self

    def reveal(self) -> str:
        """The value; pass it on at once and never store it."""
        return self._value

    def fingerprint(self, key: bytes) -> str:
        """A keyed digest in hex, to compare secrets without revealing them."""
        import hmac  # imports OpenSSL, which takes 10 ms; most runs do not need it

        return hmac.digest(key, self._value.encode(), "sha256").hex()

    def __repr__(self) -> str:
        return f"Secret({_SHOWN})"

    __str__ = __repr__

    def __format__(self, spec: str) -> str:
        return repr(self)

    def __eq__(self, other: object) -> bool:
        import hmac

        return isinstance(other, Secret) and hmac.compare_digest(self._value.encode(), other._value.encode())

    def __hash__(self) -> int:
        return hash(self._value)

    def __reduce__(self) -> str:
        raise TypeError("secrets cannot be pickled")


class PromptKind(StrEnum):
    """What a prompt asks for."""

    PASSWORD = "password"  # noqa: S105 - a kind, not a password
    CURRENT_PASSWORD = "current password"  # noqa: S105
    NEW_PASSWORD = "new password"  # noqa: S105
    PASSPHRASE = "passphrase"  # noqa: S105
    """That of a key file."""


class Prompt(str):
    """The text of a question for a secret, which knows what it asks for."""

    __slots__ = ("again", "kind", "owner")
    kind: PromptKind
    owner: str
    """The user or the file."""
    again: bool
    """Whether it asks for the same a second time, against typing errors."""

    def __new__(cls, kind: PromptKind, owner: str, *, again: bool = False) -> Self:
        """For example "new password of ann, again"."""
        prompt = super().__new__(cls, f"{kind} of {owner}{', again' if again else ''}")
        prompt.kind, prompt.owner, prompt.again = kind, owner, again
        return prompt

    def repeated(self) -> Prompt:
        """The question that asks for the same again."""
        return Prompt(self.kind, self.owner, again=True)


class SecretCache:
    """Keeps entered secrets by source, so that the user is not asked twice; `forget` drops them."""

    def __init__(self) -> None:
        self._known: dict[tuple[Source, str], Secret] = {}

    def of(self, source: Source, prompt: Prompt, ask: Callable[[Prompt], Secret]) -> Secret:
        """The secret from its source; the prompt names the user, so that two users never share a secret.

        Raises:
            HsmctlError: as `read_secret`.
        """
        if (source, prompt) not in self._known:
            self._known[source, prompt] = read_secret(source, lambda: ask(prompt), name=str(prompt))
        return self._known[source, prompt]

    def forget(self) -> None:
        """Drop all secrets, because the change has ended or a secret was refused."""
        self._known.clear()

    def __repr__(self) -> str:
        return f"Answers({len(self._known)})"


_LIVE: WeakValueDictionary[int, Secret] = WeakValueDictionary()
"""Every secret of this process by object id, for `redact`; equal secrets have separate entries."""


class SourceKind(StrEnum):
    """The kinds of sources; a secret is never a value in the configuration file or an argument."""

    PROMPT = "prompt"
    FILE = "file"
    FD = "fd"
    KEYRING = "keyring"
    COMMAND = "command"
    SECRETS_MANAGER = "secretsmanager"
    PARAMETER = "ssm"
    """The Parameter Store of AWS Systems Manager."""


_IN_AWS = (SourceKind.SECRETS_MANAGER, SourceKind.PARAMETER)
PENDING_SUFFIX = ".pending"
"""Appended to the name of a parameter or file for a new password that is not set on the HSMs yet."""


@dataclass(frozen=True, slots=True)
class Source:
    """The source of a secret, which is read when the secret is needed."""

    kind: SourceKind
    where: tuple[str, ...] = ()
    """Path, number of the descriptor, keyring service and user, command with its arguments, or name or ARN in AWS."""

    @property
    def in_aws(self) -> bool:
        """Whether it is a secret or a parameter."""
        return self.kind in _IN_AWS


def aws_source(text: str) -> Source | None:
    """The source that `secretsmanager:NAME` or `ssm:NAME` names; None for any other text."""
    kind, _, name = text.partition(":")
    return Source(SourceKind(kind), (name,)) if kind in _IN_AWS and name else None


def redact(text: str) -> str:
    """The text with every known secret replaced by dots.

    Values shorter than four characters stay, because replacing them would damage ordinary words.
    """
    for secret in tuple(_LIVE.values()):
        if len(secret.reveal()) >= 4:
            text = text.replace(secret.reveal(), _SHOWN)
    return text


def read_secret(source: Source, ask: Callable[[], Secret], *, seconds: float = 30.0, name: str = "secret") -> Secret:
    """Read a secret from its source; `ask` prompts the user or asks AWS, `seconds` is the time limit of a command.

    `name` is what errors call the secret.

    Raises:
        Denied: other users can read the file, or the keyring does not encrypt passwords.
        UsageError: the source contains no secret.
        Unreachable: the command did not end in time.
    """
    match source.kind:
        case SourceKind.PROMPT | SourceKind.SECRETS_MANAGER | SourceKind.PARAMETER:
            return ask()
        case SourceKind.FILE:
            return _from_file(Path(source.where[0]), name)
        case SourceKind.FD:
            return _from_descriptor(int(source.where[0]))
        case SourceKind.KEYRING:
            service, user = source.where
            return _from_keyring(service, user)
        case SourceKind.COMMAND:
            return _from_command(source.where, seconds)
        case _:
            assert_never(source.kind)


def parse_source(raw: object, what: str, folder: Path) -> Source:
    """Parse the source of a secret in the configuration file: `{ prompt = true }`, `{ file = "…" }` and so on.

    `what` is the name of the key in the error; a relative path starts at `folder`.

    Raises:
        UsageError: it is not one of these forms.
    """
    match raw:
        case {"prompt": True, **rest} if not rest:
            return Source(SourceKind.PROMPT)
        case {"file": str(path), **rest} if path and not rest:
            return Source(SourceKind.FILE, (str(folder / Path(path).expanduser()),))
        case {"fd": int(number), **rest} if not isinstance(number, bool) and number >= 0 and not rest:
            return Source(SourceKind.FD, (str(number),))
        case {"keyring": [str(service), str(user)], **rest} if not rest:
            return Source(SourceKind.KEYRING, (service, user))
        case {"command": [str(), *_] as words, **rest} if all(isinstance(word, str) for word in words) and not rest:
            return Source(SourceKind.COMMAND, tuple(words))
        case {"secretsmanager": str(name), **rest} if name and not rest:
            return Source(SourceKind.SECRETS_MANAGER, (name,))
        case {"ssm": str(name), **rest} if name and not rest:
            return Source(SourceKind.PARAMETER, (name,))
    # The error does not repeat the value, because it can be the secret itself.
    raise UsageError(what, "not a valid secret source", f"write one of {_FORMS}")


def _from_file(path: Path, name: str) -> Secret:
    """The content of the file without its last newline; owner and mode are checked on the open file."""
    try:
        with path.open("rb") as stream:
            status = os.fstat(stream.fileno())
            if status.st_uid not in (os.geteuid(), 0):
                raise Denied(
                    str(path),
                    f"the file belongs to user id {status.st_uid}",
                    f"chown {os.geteuid()} {shell_word(path)}",
                )
            if stat.S_IMODE(status.st_mode) & 0o077:
                raise Denied(str(path), "other users can read or write the file", f"chmod 600 {shell_word(path)}")
            return _from_text(read_limited(stream, str(path)), str(path))
    except OSError as error:
        raise UsageError(
            str(path), error.strerror or str(error), f"create this file with the {name} (chmod 600)"
        ) from error


def _from_descriptor(number: int) -> Secret:
    """Everything that can be read from the descriptor."""
    try:
        with open(number, "rb", closefd=False) as stream:
            return _from_text(read_limited(stream, f"descriptor {number}"), f"descriptor {number}")
    except OSError as error:
        raise UsageError(f"descriptor {number}", error.strerror or str(error), f"hsmctl … {number}< FILE") from error


def _from_keyring(service: str, user: str) -> Secret:
    """The password in the first encrypted keyring."""
    import keyring
    from keyring.errors import KeyringError

    chosen = keyring.get_keyring()
    encrypted = [backend for backend in getattr(chosen, "backends", [chosen]) if _is_encrypted(backend)]
    if not encrypted:
        raise Denied("keyring", f"{chosen.name} does not encrypt passwords", "use Secret Service, KWallet or a file")
    try:
        found = [value for backend in encrypted if (value := backend.get_password(service, user))]
    except KeyringError as error:
        raise Denied("keyring", str(error), "unlock the keyring") from error
    if not found:
        raise UsageError(
            "keyring", f"no password for {service} {user}", f"keyring set {shell_word(service)} {shell_word(user)}"
        )
    return Secret(found[0])


def _is_encrypted(backend: object) -> bool:
    return type(backend).__module__.removeprefix("keyring.backends.").split(".")[0] in _ENCRYPTED


def _from_command(words: tuple[str, ...], seconds: float) -> Secret:
    """The first line that the command prints; its errors are not shown, because they can contain the secret."""
    import subprocess

    from hsmctl.base.child_process import run_limited

    try:
        run = run_limited(words, seconds)
    except subprocess.TimeoutExpired:
        raise Unreachable(words[0], f"timed out after {seconds:g} s", "run the command yourself to see why") from None
    except OSError as error:
        raise UsageError(words[0], error.strerror or str(error), "correct the command in the context") from error
    if run.returncode:
        raise Denied(words[0], f"failed with exit code {run.returncode}", "run the command yourself to see why")
    return _secret(decoded(run.stdout, words[0]).partition("\n")[0], words[0])


def _from_text(raw: bytes, what: str) -> Secret:
    """The secret in a text file: one line, without a byte-order mark and line ends.

    Raises:
        UsageError: it looks like a mistake; a wrong PIN would cost the user one of a few attempts.
    """
    value = decoded(raw, what).rstrip("\n")
    mistake = _mistake(value)
    if mistake:
        exact = f'{{ command = ["cat", "{what}"] }}'
        raise UsageError(
            what, f"{mistake}, so it was not used", f"correct it; if the secret is correct as it is: {exact}"
        )
    return _secret(value, what)


def _mistake(value: str) -> str:
    """What is unusual about a secret, which an editor or a copy probably added; or empty."""
    if "\n" in value:
        return f"it has {value.count(chr(10)) + 1} lines"
    if value != value.strip():
        return "it begins or ends with whitespace"
    if len(value) > 2 and value[0] == value[-1] and value[0] in "\"'":
        return "it is in quotes"
    odd = lookalike(value)
    if odd:
        return f"it contains {odd}"
    return "" if value.isprintable() else "it contains a control character"


def _secret(value: str, what: str) -> Secret:
    if not value:
        raise UsageError(what, "empty", "store the secret there")
    return Secret(value)
