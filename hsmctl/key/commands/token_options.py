"""The options that select a token for key commands, and the files that these commands read and write."""

from __future__ import annotations

import functools
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.settings import Context, ContextKind
from hsmctl.base.settings_entries import TokenEntry
from hsmctl.base.text_format import shell_word
from hsmctl.cli.session import Session, named
from hsmctl.cli.verb import Seconds
from hsmctl.token.rules.pkcs11_uri import SCHEME, Uri

if TYPE_CHECKING:
    from hsmctl.token.rules.replica import Replica

break_glass_option = click.option(
    "--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged)."
)

KEY_FILE_LIMIT = 1 << 18
"""Maximum bytes of a file with keys, certificates, a request or a signature."""
CHUNK = 1 << 20
"""Bytes read at once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenChoice:
    """The options that select a cluster, HSM or token."""

    session: Session
    cluster: str | None
    name: str | None
    seconds: float

    def of(self, uri: Uri) -> TokenChoice:
        """The choice with the token that a URI names, if it names one.

        Raises:
            UsageError: Another token of the context was already chosen.
        """
        if not uri.names_token:
            return self
        if self.name is None:
            return replace(self, name=str(uri))
        context = self.session.hsmctl.context
        chosen = token_name(context, self.name)
        named_by_uri = [entry.name for entry in context.tokens if _matches(uri, entry)]
        if named_by_uri and chosen not in named_by_uri:
            why = f"{uri} is on {named_by_uri[0]}, but the command is for {chosen}"
            raise UsageError("which token?", why, "name keys of one token only")
        return self

    def replicas(self, uri: Uri | None = None) -> tuple[Replica, ...]:
        """The replicas to read keys from: the selected HSM or token, or all.

        Raises:
            Conflict: The named token does not exist.
        """
        context = self.session.hsmctl.context
        wanted = (self.of(uri) if uri else self).name
        if wanted is None:
            return self.session.replicas(self.cluster)
        name = token_name(context, wanted)
        if context.kind is ContextKind.LAB and "=" not in name:
            # A lab's context may have tokens in addition to its HSMs; both can be named.
            return self.session.replicas(self.cluster, [name])
        return named(self.session.replicas(self.cluster), [name])

    def all(self) -> tuple[Replica, ...]:
        """Like `replicas`; in a lab without a selection, also the context's tokens."""
        context = self.session.hsmctl.context
        beside = self.name is None and context.kind is ContextKind.LAB and bool(context.tokens)
        return (*(self.session.hsmctl.token_replicas() if beside else ()), *self.replicas())

    def whole_cluster(self, uri: Uri | None = None) -> tuple[Replica, ...]:
        """Like `single_token`, followed by the cluster's other HSMs, for changes that every HSM must show.

        Raises:
            UsageError: As in `single_token`.
        """
        first = self.single_token(uri)
        # Only the HSMs of one cluster hold the same keys; the tokens of a context are unrelated.
        if self.name is None or not first[0].realm:
            return first
        in_lab = self.session.hsmctl.context.kind is ContextKind.LAB
        beside = self.session.replicas(first[0].realm if in_lab else self.cluster)
        return (*first, *(each for each in beside if each.realm == first[0].realm and each not in first))

    def single_token(self, uri: Uri | None = None) -> tuple[Replica, ...]:
        """Like `replicas`, for changing or using a key: with several unrelated tokens, one must be selected.

        Raises:
            UsageError: No token was selected.
        """
        found = self.replicas(uri)
        if len({each.realm or each.name for each in found}) > 1:
            names = ", ".join(each.name for each in found)
            raise UsageError("which token?", f"the context has several unrelated tokens: {names}", "--on NAME")
        return found

    def label(self, replica: Replica) -> str:
        """The token's label for URIs; empty if it is unknown."""
        entries = self.session.hsmctl.context.tokens
        return next((entry.label for entry in entries if entry.name == replica.name), "")


def token_name(context: Context, text: str) -> str:
    """The name of the token or HSM, given by that name or by a PKCS#11 URI.

    Raises:
        UsageError: The URI is invalid or names no token.
        Conflict: The context has no such token.
    """
    if not text.startswith(SCHEME):
        return text
    uri = Uri.parse(text)
    if not uri.names_token:
        raise UsageError(
            f"cannot find a token by {text}",
            "the URI has no token attribute",
            "pkcs11:token=LABEL, or a name from: hsmctl token list",
        )
    for entry in context.tokens:
        if _matches(uri, entry):
            return entry.name
    if context.kind is ContextKind.LAB and uri.token is not None:
        return uri.token.decode(errors="surrogateescape")  # the labels of a lab's HSMs are their ids
    known = ", ".join(entry.label or entry.name for entry in context.tokens) or "none"
    raise Conflict(f"unknown token {uri}", f"the context has {known}", "hsmctl token list")


def _matches(uri: Uri, entry: TokenEntry) -> bool:
    """Whether a URI matches a token of the context, in all attributes that both have."""
    label = (uri.token or b"").decode(errors="surrogateescape")
    serial = (uri.serial or b"").decode(errors="surrogateescape")
    pairs = (
        (uri.token is not None, True, label in (entry.label, entry.name)),
        (uri.serial is not None, bool(entry.serial), serial == entry.serial),
        (uri.slot_id is not None, entry.slot is not None, uri.slot_id == entry.slot),
    )
    compared = [same for asked, known, same in pairs if asked and known]
    return bool(compared) and all(compared)


def with_token_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options that select a token; the command gets them as `choice`."""

    @functools.wraps(function)
    def call(session: Session, *, cluster: str | None, on: str | None, deadline: float, **typed: object) -> int:
        choice = TokenChoice(session=session, cluster=cluster, name=on, seconds=deadline)
        return function(session, choice=choice, **typed)

    for option in (
        click.option("--deadline", type=Seconds(), default="30s", show_default=True, help="Time limit."),
        click.option(
            "--on", metavar="HSM", help="HSM or token to use, by name or URI. Default: the first that answers."
        ),
        click.option("--cluster", metavar="ID", help="Cluster id or name, if the context has several."),
    ):
        option(call)
    return call


def read_all(path: str, limit: int, what: str) -> bytes:
    """Read a whole file, or standard input for `-`.

    Raises:
        UsageError: The content is longer than the limit.
        Conflict: The file cannot be read.
    """
    data = b"".join(read_parts(path, limit + 1))
    if len(data) > limit:
        raise UsageError(f"{what} {path}", f"it is longer than {limit:,} bytes", "choose a smaller file")
    return data


def read_parts(path: str, most: int | None = None) -> Iterator[bytes]:
    """Read a file, or standard input for `-`, in parts; at most `most` bytes."""
    with _open_input(path) as stream:
        while most is None or most > 0:
            part = stream.read(CHUNK if most is None else min(CHUNK, most))
            if not part:
                return
            most = None if most is None else most - len(part)
            yield part


def check_new_file(path: Path | None) -> None:
    """Refuse an output file before a key is used for it.

    Raises:
        Conflict: The file exists.
        Denied: Its folder is missing or cannot be written.
    """
    if path is None:
        return
    if path.exists():
        raise Conflict(str(path), "the file exists", "choose another name, or move it away")
    if not os.access(path.parent, os.W_OK):
        why = "its folder cannot be written" if path.parent.exists() else "its folder does not exist"
        raise Denied(str(path), why, f"ls -ld {shell_word(path.parent)}")


@contextmanager
def new_file(path: Path, *, secret: bool = False, replaces: bool = False) -> Iterator[BinaryIO]:
    """Write a file that appears, complete, only if the context ends without an error.

    Raises:
        Conflict: The file exists and may not be replaced.
        Denied: The file cannot be written.
    """
    if not replaces:
        check_new_file(path)
    try:
        descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    except OSError as error:
        raise Denied(str(path), error.strerror or str(error), f"ls -ld {shell_word(path.parent)}") from error
    try:
        with os.fdopen(descriptor, "wb") as stream:
            yield stream
            stream.flush()
            os.fsync(stream.fileno())
        Path(name).chmod(0o600 if secret else 0o644 & ~_umask())
        Path(name).rename(path)
    except BaseException:
        Path(name).unlink(missing_ok=True)
        raise


def _umask() -> int:
    """The process's umask, which can only be read by setting it."""
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


@contextmanager
def _open_input(path: str) -> Iterator[BinaryIO]:
    if path == "-":
        yield sys.stdin.buffer
        return
    try:
        with Path(path).open("rb") as stream:
            yield stream
    except OSError as error:
        raise Conflict(path, error.strerror or str(error), "choose a readable file, or - for standard input") from error
