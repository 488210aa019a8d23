"""The rule for every file that hsmctl writes for its user: hsmctl replaces nothing that it did not write.

An output replaces only an empty file or an earlier output of its own kind, so that a command can run again. That also
protects keys that are plain bytes, which nothing identifies. Whatever the file looks like, an output never replaces an
input of the running command (under any name or link), a private or secret key, the configuration or a file that it
names, the state of hsmctl, or another output of the command. No option overrides this.

Describe the output once::

    REPORT = FileKind(earlier=rb"<!DOCTYPE html>", beside={".sig": SIGNATURE, ".pem": PUBLIC_KEY})

A command declares its option with `type=OutputPath(REPORT)` (`cli.parameters`). The file and those beside it are then
checked before the command begins, and the command's other parameters count as inputs. For names that only a command
or a step of a plan knows, call `check_outputs` before any work. Write with `write_output` or `output_stream`, which
check again. The name `-` is standard output; the command's answer then goes to standard error.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, NamedTuple, TextIO

from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable, UsageError
from hsmctl.base.key_recognition import holds_key
from hsmctl.base.own_files import own_file
from hsmctl.base.private_files import atomic_writer, private_folder
from hsmctl.base.text_file import LARGEST_DOCUMENT
from hsmctl.base.text_format import shell_word

STANDARD_OUTPUT = Path("-")
_STREAM = re.compile(r"/dev/(null|stdout|stderr|fd/[0-9]{1,6})")
_OTHER_NAME = "choose another name for the output"
_MOVE = "choose another name, or move it away"


class _Running(NamedTuple):
    """What the rule needs to know of the running command."""

    inputs: tuple[Path, ...] = ()
    environ: Mapping[str, str] = os.environ
    stdout: TextIO | None = None
    """Set if one of its outputs is `-`."""


_NO_COMMAND = _Running()
_RUNNING: ContextVar[_Running] = ContextVar("running", default=_NO_COMMAND)


@dataclass(frozen=True, slots=True, kw_only=True)
class FileKind:
    """A kind of output: what it may replace, and how it is written."""

    earlier: bytes | None = None
    """Regular expression that matches the start of such an output; `.` matches any byte. None: the file must be new.

    With it, the output can also go to /dev/stdout, /dev/stderr, /dev/null or /dev/fd/N."""
    mode: int | None = None
    """Exact mode of the file; None is 0644 less the umask."""
    beside: Mapping[str, FileKind] = field(default_factory=dict)
    """The files that are written with it, by what is appended to its name."""
    updated: bool = False
    """Whether the command's purpose is to read this file and write it again, so that it may be an input too."""
    makes_folder: bool = False
    """Whether a missing folder is created."""
    is_secret: bool = False
    """Whether it must not be shown on a terminal."""
    refusal: type[HsmctlError] = Conflict
    """The error if the file may not be replaced."""
    failure: type[HsmctlError] = Denied
    """The error if its folder is missing or may not be written."""


NEW_FILE = FileKind()
NEW_SECRET = FileKind(mode=0o600, is_secret=True)
PUBLIC_KEY = FileKind(earlier=rb"-----BEGIN PUBLIC KEY-----[^-]+-----END PUBLIC KEY-----\s*\Z")
SIGNATURE = FileKind(earlier=rb"((.{32}){8,32}|\x30\x81?.\x02.{40,140})\Z")
"""A detached signature, RSA or ECDSA in DER."""


@contextmanager
def protecting(inputs: Iterable[Path], environ: Mapping[str, str], stdout: TextIO | None = None) -> Iterator[None]:
    """Name the inputs of the command that runs in this context, and the environment that locates its configuration.

    `stdout` gets the output `-`, which is refused without it.
    """
    token = _RUNNING.set(_Running(tuple(inputs), environ, stdout))
    try:
        yield
    finally:
        _RUNNING.reset(token)


def check_outputs(*outputs: tuple[Path, FileKind]) -> None:
    """Refuse the outputs of a command, with the files beside them.

    Raises:
        HsmctlError: the `refusal` or the `failure` of the kind.
        UsageError: a folder or a device stands in place of an earlier output, or the output cannot be `-`.
    """
    read = _RUNNING.get().inputs
    earlier = list[Path]()
    for main, kind in outputs:
        if main == STANDARD_OUTPUT:
            _standard_output(kind)
            continue
        if _is_stream(main, kind):
            continue
        for path, its in {main: kind, **{Path(f"{main}{end}"): its for end, its in kind.beside.items()}}.items():
            with _explained(path, kind):
                if any(_same(path, other) for other in earlier):
                    raise kind.refusal(str(path), "two outputs would be written to this file", _OTHER_NAME)
                if objection := _objection(path, its, read):
                    raise kind.refusal(str(path), *objection)
                _check_folder(path, kind)
            earlier.append(path)


def write_output(path: Path, kind: FileKind, data: bytes) -> None:
    """Write one file, completely or not at all.

    Raises:
        HsmctlError: as `output_stream`.
    """
    with output_stream(path, kind) as stream:
        stream.write(data)


@contextmanager
def output_stream(path: Path, kind: FileKind) -> Iterator[BinaryIO]:
    """A stream whose content appears at the path, complete, only if the context ends without an error.

    Standard output and the other open streams get it at once.

    Raises:
        HsmctlError: as `check_outputs`.
        Unreachable: the disk is full, or failed.
    """
    check_outputs((path, kind))
    with _explained(path, kind):
        if path == STANDARD_OUTPUT:
            stdout = _standard_output(kind).buffer
            yield stdout
            stdout.flush()
            return
        if _is_stream(path, kind):
            with _opened(path) as stream:
                yield stream
            return
        if kind.makes_folder:
            private_folder(path.absolute().parent)
        with atomic_writer(path, kind.mode, replaces=kind.earlier is not None) as stream:
            yield stream
            check_outputs((path, kind))


def _standard_output(kind: FileKind) -> TextIO:
    """The standard output of the running command; raises UsageError if this kind of output cannot go there."""
    stdout = _RUNNING.get().stdout
    what = "cannot write to standard output"
    if stdout is None:
        raise UsageError(what, "this output must be a file", "name a file")
    if kind.beside:
        raise UsageError(what, f"{' and '.join(f'FILE{end}' for end in kind.beside)} go beside it", "name a file")
    if kind.is_secret and stdout.isatty():
        raise UsageError(what, "it is a terminal, and the output is secret", "name a file, or use a pipe")
    return stdout


def _is_stream(path: Path, kind: FileKind) -> bool:
    return kind.earlier is not None and not kind.beside and bool(_STREAM.fullmatch(str(path)))


def _opened(stream: Path) -> BinaryIO:
    """The open descriptor itself: opened again by its name, a file that it only reads could be written."""
    if stream.name == "null":
        return stream.open("wb")
    return os.fdopen(os.dup({"stdout": 1, "stderr": 2}.get(stream.name) or int(stream.name)), "wb")


def _objection(path: Path, kind: FileKind, inputs: Iterable[Path]) -> tuple[str, str] | None:
    """Why the file may not be written, and what to do; None if it may."""
    if owned := own_file(path, _RUNNING.get().environ):
        return owned, _OTHER_NAME
    if kind.earlier is None:
        if os.path.lexists(path):
            return ("the file exists", _MOVE)
        return None
    if not path.exists():
        return None
    if not path.is_file():
        raise UsageError(str(path), "not a regular file", _OTHER_NAME)
    if not kind.updated and any(_same(path, each) for each in inputs):
        return "it is an input of this command", _OTHER_NAME
    with path.open("rb") as stream:
        content = stream.read(LARGEST_DOCUMENT)
    if holds_key(content):
        return "it holds a private or secret key", _OTHER_NAME
    is_earlier = not content or re.match(kind.earlier, content, re.DOTALL)
    if is_earlier:
        return None
    return ("the file exists and is not an earlier output of this command", _MOVE)


def _same(path: Path, other: Path) -> bool:
    with suppress(OSError, ValueError):
        return os.path.realpath(path) == os.path.realpath(other) or path.samefile(other)
    return False


def _check_folder(path: Path, kind: FileKind) -> None:
    folder = path.parent
    if kind.makes_folder:
        folder = next(each for each in path.absolute().parents if each.exists())
    if not folder.is_dir() or not os.access(folder, os.W_OK):
        why = "its folder cannot be written" if folder.is_dir() else "its folder does not exist"
        raise kind.failure(str(path), why, f"ls -ld {shell_word(folder)}")


@contextmanager
def _explained(path: Path, kind: FileKind) -> Iterator[None]:
    folder = shell_word(path.parent)
    try:
        yield
    except BrokenPipeError:
        raise
    except FileExistsError as error:
        raise kind.refusal(str(path), "the file exists", _MOVE) from error
    except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
        raise kind.failure(str(path), error.strerror or str(error), f"ls -ld {folder}") from error
    except OSError as error:
        if path == STANDARD_OUTPUT:
            raise Unreachable("standard output", error.strerror or str(error)) from error
        hint = f"check the name, and the free space: df -h {folder}"
        raise Unreachable(f"{path} cannot be written", error.strerror or str(error), hint) from error
