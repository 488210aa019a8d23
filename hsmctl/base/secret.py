"""Holds passwords and PINs safely, and reads them from a prompt, file, descriptor, keyring or command.

A `Secret` is never printed, logged or pickled, and is compared in constant time. The settings contain only its
`Source`, which says where it is kept, and `read_secret` reads the value when it is needed. Sources in Secrets Manager
and Parameter Store are described here but read by `aws/secrets.py`.

A stored value that looks like a mistake is refused, because an HSM locks a user after a few failed logins.
"""

import os
import stat
import threading
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Self, assert_never, final
from weakref import WeakValueDictionary

from hsmctl.base.errors import Denied, Unreachable, UsageError
from hsmctl.base.home_paths import expand_home
from hsmctl.base.password_flaws import looks_like_json, stray_characters
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_file import decode_text, read_limited
from hsmctl.base.text_format import shell_word
from hsmctl.base.time_limit import SILENCE_SECONDS, answer_timeout, more_time

_MASK = "•••"
_ENCRYPTING_BACKENDS = frozenset({"SecretService", "libsecret", "kwallet", "macOS", "Windows"})
"""The modules of `keyring.backends` that encrypt passwords."""
SOURCE_FORMS = "secretsmanager:NAME, ssm:NAME, file:PATH, keyring:SERVICE/USER, 'command:PROGRAM ARGS', fd:N or prompt"
"""The ways to write a source on the command line, for hints."""
EXACT_PREFIX = "exact-command:"
"""Marks a command source whose output is used even if it looks like a mistake."""
_SET_SOURCE = "set the source to"
EXACT_COMMAND = f"if it is correct as it is, {_SET_SOURCE} '{EXACT_PREFIX}PROGRAM ARGS'"
"""The hint for an operator whose correct password was refused because it looks like a mistake."""


@final
class Secret:
    """A PIN, password or passphrase; only `reveal` returns its value."""

    __slots__ = ("__weakref__", "_value", "is_generated", "source", "version", "was_refused")

    def __init__(self, value: str) -> None:
        self._value = value
        self.is_generated = False
        """Whether hsmctl has just made it up, so that it cannot be guessed."""
        self.was_refused = False
        """Whether hsmctl or a login has refused it, so that its source may hold a newer one by now."""
        self.source: Source | None = None
        """Where a login's password is stored; None if it was typed."""
        self.version = ""
        """The id that AWS gives this value of a secret or parameter."""
        _LIVE[id(self)] = self

    def reveal(self) -> str:
        """Return the value; pass it on at once and never store it."""
        return self._value

    def fingerprint(self, key: bytes) -> str:
        """Return a keyed digest in hex, to compare secrets without revealing them."""
        import hmac  # imports OpenSSL, which takes 10 ms; most runs do not need it

        return hmac.digest(key, self._value.encode(), "sha256").hex()

    def __repr__(self) -> str:
        return f"Secret({_MASK})"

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
    """The passphrase of a key file."""
    MFA_CODE = "MFA code"
    """The code of the MFA device with which an AWS profile assumes its role."""
    ACCESS_KEY = "secret access key"


class Prompt(str):
    """The text of a prompt for a secret, with fields that say what it asks for."""

    __slots__ = ("again", "cluster", "if_declined", "kind", "owner")
    kind: PromptKind
    owner: str
    """The user, file or MFA device to which the secret belongs."""
    again: bool
    """Whether this is the second prompt for the same secret, which catches typing errors."""
    cluster: str
    """The cluster that the text names, if any."""
    if_declined: str
    """What happens without the secret; empty if the work cannot go on then."""

    def __new__(
        cls, kind: PromptKind, owner: str, *, again: bool = False, cluster: str = "", if_declined: str = ""
    ) -> Self:
        """Build a prompt such as "new password of ann, again"; `cluster` is named in the text."""
        whose = f"{owner} on {cluster}" if cluster else owner
        prompt = super().__new__(cls, f"{kind} of {whose}{', again' if again else ''}")
        prompt.kind = kind
        prompt.owner = owner
        prompt.again = again
        prompt.cluster = cluster
        prompt.if_declined = if_declined
        return prompt

    def for_confirmation(self) -> Prompt:
        """Return the prompt that asks for the same secret a second time."""
        return Prompt(self.kind, self.owner, again=True, cluster=self.cluster)


class SecretCache:
    """Keeps the secrets that were typed, or that can be read only once."""

    def __init__(self) -> None:
        self._secrets: dict[tuple[Source, str], Secret] = {}
        self._locks: dict[tuple[Source, str], threading.Lock] = {}
        """Threads that need the same secret wait for the first one's answer."""

    def get_or_read(self, source: Source, prompt: Prompt, ask: Callable[[Prompt], Secret]) -> Secret:
        """Return the cached secret, or read it from its source.

        The prompt is part of the cache key and names the user, so two users never share a secret. Raises the errors
        of `read_secret`.
        """
        # A descriptor is empty after the first read, whichever cluster, token or thread that was for.
        is_descriptor = source.kind is not SourceKind.PROMPT
        key = (source, "" if is_descriptor else prompt)
        with self._locks.setdefault(key, threading.Lock()):
            if key not in self._secrets:
                secret = read_secret(source, lambda: ask(prompt), name=str(prompt))
                if is_descriptor:
                    secret.source = source
                self._secrets[key] = secret
            return self._secrets[key]

    def find(self, source: Source, prompt: Prompt) -> Secret | None:
        """Return the secret that was typed at this prompt; None if it was not asked for."""
        return self._secrets.get((source, prompt))

    def move(self, old: Source, new: Source) -> None:
        """File the cached secrets of the source `old` under the source `new`."""
        for source, prompt in tuple(self._secrets):
            if source == old:
                self._secrets[new, prompt] = self._secrets.pop((old, prompt))

    def copy(self) -> SecretCache:
        """Return a cache that begins with the same secrets."""
        cache = SecretCache()
        cache._secrets = dict(self._secrets)
        return cache

    def forget_refused(self) -> bool:
        """Drop the typed secrets that a login refused, so that they are asked for again.

        Returns whether there were any.
        """
        typed = [secret for (source, _), secret in tuple(self._secrets.items()) if source.kind is SourceKind.PROMPT]
        refused = [secret for secret in typed if secret.was_refused]
        self.discard(refused)
        return bool(refused)

    def discard(self, secrets: Collection[Secret]) -> None:
        """Drop exactly these `Secret` objects. An equal secret of another user stays."""
        for key, cached in tuple(self._secrets.items()):
            if any(cached is secret for secret in secrets):
                self._secrets.pop(key, None)

    def forget_typed(self, source: Source, user: str) -> None:
        """Drop the password that was typed for a user."""
        for key in tuple(self._secrets):
            cached_source, prompt = key
            if cached_source == source and isinstance(prompt, Prompt) and prompt.owner.lower().split()[:1] == [user]:
                self._secrets.pop(key, None)

    def forget(self) -> None:
        """Drop all secrets, because the change has ended."""
        self._secrets.clear()

    def __repr__(self) -> str:
        return f"Answers({len(self._secrets)})"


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
REPLACED_SUFFIX = ".replaced-"
"""Appended to the name, followed by the time, for the copy of a password that was replaced."""


@dataclass(frozen=True, slots=True)
class Source:
    """The source of a secret, which is read when the secret is needed."""

    kind: SourceKind
    where: tuple[str, ...] = ()
    """The location, depending on `kind`: a path, a descriptor's number, a keyring's service and user, a command with
    its arguments, or a name or ARN in AWS."""
    exact: bool = field(default=False, repr=False)
    """Whether what a command prints is used even if it looks like a mistake."""
    is_option: bool = field(default=False, repr=False, compare=False)
    """Whether an option names the file. Unlike a setting, it can name no other kind of source."""

    @classmethod
    def of_option(cls, path: str) -> Self:
        """Return the file that an option such as `--passphrase-file` names."""
        return cls(SourceKind.FILE, (path,), is_option=True)

    @property
    def is_writable(self) -> bool:
        """Whether a password can be saved in this kind of source."""
        return self.kind not in (SourceKind.PROMPT, SourceKind.FD, SourceKind.COMMAND)

    @property
    def file(self) -> Path | None:
        """The file that is read, directly or with `cat`; None for any other source."""
        if self.kind is SourceKind.FILE or (self.kind is SourceKind.COMMAND and self.where[:-1] == ("cat",)):
            return Path(self.where[-1])
        return None

    @property
    def is_read_once(self) -> bool:
        """Whether a second read would find nothing, as with a descriptor or the pipe of `<(COMMAND)`."""
        if self.file is None:
            return self.kind is SourceKind.FD
        try:
            return not stat.S_ISREG(self.file.stat().st_mode)
        except OSError:  # reading it reports the error
            return False

    @property
    def may_ask(self) -> bool:
        """Whether reading it may open a dialog of another program, for example to unlock a password manager."""
        if self.kind is SourceKind.COMMAND:
            return Path(self.where[0]).name not in ("cat", "printenv")
        return self.kind is SourceKind.KEYRING

    @property
    def in_aws(self) -> bool:
        """Whether the source is in Secrets Manager or Parameter Store."""
        return self.kind in _IN_AWS

    @property
    def aws_name(self) -> str:
        """The name or ARN of a source in AWS, without any `#FIELD`."""
        return self.where[0].partition("#")[0]

    @property
    def json_field(self) -> str:
        """The JSON field that holds the password, for a source in AWS named `NAME#FIELD`; else empty."""
        return self.where[0].partition("#")[2]


def is_stored(password: Source | None) -> bool:
    """Return whether a password can be read without a prompt."""
    return password is not None and password.kind is not SourceKind.PROMPT


def aws_source(text: str) -> Source | None:
    """Return the source that `secretsmanager:NAME` or `ssm:NAME` names; None for any other text."""
    kind, _, name = text.partition(":")
    if kind in _IN_AWS and name:
        return Source(SourceKind(kind), (name,))
    return None


def redact(text: str) -> str:
    """Return the text with every known secret replaced by dots.

    Values shorter than four characters stay, because replacing them would damage ordinary words.
    """
    for secret in tuple(_LIVE.values()):
        if len(secret.reveal()) >= 4:
            text = text.replace(secret.reveal(), _MASK)
    return text


def read_secret(
    source: Source, ask: Callable[[], Secret], *, seconds: float = SILENCE_SECONDS, name: str = "secret"
) -> Secret:
    """Read a secret from its source.

    Raises Denied if other users can read the file, the keyring does not encrypt passwords or the command fails;
    UsageError if the source contains no secret; and Unreachable if the command does not end in time.

    Args:
        ask: Supplies the secret of a source that this module cannot read: it prompts the operator or asks AWS.
        seconds: How long a command may take, unless --timeout is longer.
        name: What errors call the secret.
    """
    match source.kind:
        case SourceKind.PROMPT | SourceKind.SECRETS_MANAGER | SourceKind.PARAMETER:
            return ask()
        case SourceKind.FILE:
            return _from_file(Path(source.where[0]), name, is_option=source.is_option)
        case SourceKind.FD:
            return _from_descriptor(int(source.where[0]))
        case SourceKind.KEYRING:
            service, user = source.where
            return _from_keyring(service, user)
        case SourceKind.COMMAND:
            return _from_command(source, answer_timeout(seconds))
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
            return Source(SourceKind.FILE, (str(folder / expand_home(path)),))
        case {"fd": int(number), **rest} if not isinstance(number, bool) and number >= 0 and not rest:
            return Source(SourceKind.FD, (str(number),))
        case {"keyring": [str(service), str(user)], **rest} if not rest:
            return Source(SourceKind.KEYRING, (service, user))
        case {"command": [str(), *_] as words, **rest} if all(isinstance(word, str) for word in words):
            exact = rest.pop("exact", False)
            if isinstance(exact, bool) and not rest:
                return Source(SourceKind.COMMAND, tuple(words), exact)
        case {"secretsmanager": str(name), **rest} if name and not rest:
            return Source(SourceKind.SECRETS_MANAGER, (name,))
        case {"ssm": str(name), **rest} if name and not rest:
            return Source(SourceKind.PARAMETER, (name,))
    # The error does not repeat the value, because it can be the secret itself.
    raise UsageError(what, "not a valid secret source", f"sources are {SOURCE_FORMS}")


def _from_file(path: Path, name: str, *, is_option: bool) -> Secret:
    """Return the content of the file without its last newline; owner and mode are checked on the open file."""
    try:
        with path.open("rb") as stream:
            _check_private(path, stream.fileno())
            return _from_text(read_limited(stream, str(path)), str(path), is_option=is_option)
    except OSError as error:
        raise UsageError(
            str(path), error.strerror or str(error), f"create this file with the {name} (chmod 600)"
        ) from error


def is_open_to_others(path: Path, mode: int) -> bool:
    """Return whether a file's mode lets other users in.

    systemd gives a service its credentials through an ACL, which shows in the mode as a read permission of the group.
    """
    credentials = os.environ.get("CREDENTIALS_DIRECTORY")
    if credentials and path.resolve().parent == Path(credentials).resolve():
        mode &= ~stat.S_IRGRP
    return bool(mode & 0o077)


def _check_private(path: Path, descriptor: int) -> None:
    """Refuse a file that another user owns, or that others can read or write."""
    status = os.fstat(descriptor)
    if status.st_uid not in (os.geteuid(), 0):
        why = f"the file belongs to user id {status.st_uid}"
        fix = shell_line(t"chown {os.geteuid()} {path}")
    elif is_open_to_others(path, status.st_mode):
        why = "other users can read or write the file"
        fix = shell_line(t"chmod 600 {path}")
    else:
        return
    if os.fstatvfs(descriptor).f_flag & os.ST_RDONLY:
        raise Denied(str(path), f"{why}, and it is mounted read-only", _cat_hint(path))
    if not status.st_mode & stat.S_IWUSR:
        raise Denied(str(path), why, f"{fix}; if it is a mounted secret, {_cat_hint(path)}")
    raise Denied(str(path), why, fix)


def _cat_hint(path: Path) -> str:
    """Return the hint to read a file through `cat`, which skips the check of its owner and mode."""
    cat = shell_line(t"cat {path}")
    source = f"command:{cat}"
    return _SET_SOURCE + shell_line(t" {source}, or write <(cat {path}) in an option")


def _from_descriptor(number: int) -> Secret:
    """Return everything that can be read from the descriptor."""
    try:
        with open(number, "rb", closefd=False) as stream:
            return _from_text(read_limited(stream, f"descriptor {number}"), f"descriptor {number}")
    except OSError as error:
        raise UsageError(f"descriptor {number}", error.strerror or str(error), f"hsmctl … {number}< FILE") from error


def _from_keyring(service: str, user: str) -> Secret:
    password = keyring_password(service, user)
    if password is None:
        fix = shell_line(t"keyring set {service} {user}")
        raise UsageError("keyring", f"no password for {service} {user}", fix)
    return password


def keyring_password(service: str, user: str) -> Secret | None:
    """Return the password in the first encrypted keyring; None if there is none.

    Raises:
        Denied: the keyring is locked, or does not encrypt passwords.
        UsageError: the password looks like a mistake.
    """
    import keyring
    from keyring.errors import KeyringError

    default_keyring = keyring.get_keyring()
    encrypted = [
        backend for backend in getattr(default_keyring, "backends", [default_keyring]) if _is_encrypted(backend)
    ]
    if not encrypted:
        raise Denied(
            "keyring", f"{default_keyring.name} does not encrypt passwords", "use Secret Service, KWallet or a file"
        )
    try:
        passwords = [value for backend in encrypted if (value := backend.get_password(service, user))]
    except KeyringError as error:
        raise Denied("keyring", str(error), "unlock the keyring") from error
    if not passwords:
        return None
    return _validate_secret(passwords[0], f"keyring {service}/{user}", EXACT_COMMAND)


def _is_encrypted(backend: object) -> bool:
    return type(backend).__module__.removeprefix("keyring.backends.").split(".")[0] in _ENCRYPTING_BACKENDS


def _from_command(source: Source, seconds: float) -> Secret:
    """Return the first line that the command prints; its errors are not shown, because they can contain the secret."""
    import subprocess

    from hsmctl.base.child_process import run_limited

    words = source.where
    try:
        run = run_limited(words, seconds)
    except subprocess.TimeoutExpired:
        raise Unreachable(
            words[0], f"timed out after {seconds:g} s", f"run the command yourself to see why; or {more_time()}"
        ) from None
    except OSError as error:
        raise UsageError(words[0], error.strerror or str(error), "correct the command in the context") from error
    if run.returncode:
        raise Denied(words[0], f"failed with exit code {run.returncode}", "run the command yourself to see why")
    line = decode_text(run.stdout, words[0]).partition("\n")[0]
    if source.exact:
        return _nonempty_secret(line, words[0])
    what = f"the output of {words[0]}"
    # `cat FILE` is the documented way to use a file's characters as they are.
    if words[0] == "cat" and not looks_like_json(line):
        return _nonempty_secret(line, what)
    return _validate_secret(line, what, EXACT_COMMAND)


def _from_text(raw: bytes, what: str, *, is_option: bool = False) -> Secret:
    """Return the secret in a text file: one line, without a byte-order mark and line ends."""
    source = EXACT_PREFIX + shell_line(t"cat {what}")
    if_correct = f"if it is correct as it is, {_SET_SOURCE} " + shell_word(source)
    if is_option:
        if_correct = "if it is correct as it is, omit the option that names the file, and type it when asked"
    return _validate_secret(decode_text(raw, what).rstrip("\n"), what, if_correct)


def _validate_secret(value: str, what: str, if_correct: str) -> Secret:
    """Return a stored value as a `Secret`, or raise UsageError if it looks like a mistake.

    A wrong PIN would use up one of the user's few login attempts.

    Args:
        what: Names the source in the error.
        if_correct: The hint on how to use an unusual value anyway.
    """
    if looks_like_json(value):
        fix = f"store the secret alone, or use a command that prints it, such as jq -r .password; {if_correct}"
        raise UsageError(what, "it looks like JSON, so it was not used", fix)
    if flaw := stray_characters(value):
        raise UsageError(what, f"{flaw}, so it was not used", f"correct it; {if_correct}")
    return _nonempty_secret(value, what)


def _nonempty_secret(value: str, what: str) -> Secret:
    if not value:
        raise UsageError(what, "empty", "store the secret there")
    return Secret(value)
