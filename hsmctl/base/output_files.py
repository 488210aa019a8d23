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
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_file import LARGEST_DOCUMENT

STANDARD_OUTPUT = Path("-")
_STREAM = re.compile(r"/dev/(null|stdout|stderr|fd/[0-9]{1,6})")
_OTHER_NAME_HINT = "choose another name for the output"
_MOVE_HINT = "choose another name, or move it away"


class _RunningCommand(NamedTuple):
    """The facts about the running command that decide which files it may write."""

    inputs: tuple[Path, ...] = ()
    environ: Mapping[str, str] = os.environ
    stdout: TextIO | None = None
    """The command's standard output if one of its outputs is `-`, otherwise None."""


_NO_COMMAND = _RunningCommand()
_RUNNING: ContextVar[_RunningCommand] = ContextVar("running", default=_NO_COMMAND)


@dataclass(frozen=True, slots=True, kw_only=True)
class FileKind:
    """A kind of output: what it may replace, and how it is written."""

    earlier: bytes | None = None
    """A regular expression for the start of an earlier output of this kind, which may be replaced; `.` matches any
    byte. None means that the file must be new. With a pattern, the output can also go to /dev/stdout, /dev/stderr,
    /dev/null or /dev/fd/N."""
    mode: int | None = None
    """Exact mode of the file; None is 0644 less the umask."""
    beside: Mapping[str, FileKind] = field(default_factory=dict)
    """The companion files that are written with it, by the suffix that is appended to its name."""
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
def protect_inputs(inputs: Iterable[Path], environ: Mapping[str, str], stdout: TextIO | None = None) -> Iterator[None]:
    """Declare the running command's input files for the `with` block, so that no output replaces them.

    Args:
        environ: The environment that locates the configuration and the state, which are protected too.
        stdout: The stream for the output `-`, which is refused without one.
    """
    token = _RUNNING.set(_RunningCommand(tuple(inputs), environ, stdout))
    try:
        yield
    finally:
        _RUNNING.reset(token)


def check_outputs(*outputs: tuple[Path, FileKind]) -> None:
    """Check that each output and its companion files may be written, without writing anything.

    Raises the `refusal` error of the output's kind if a file may not be replaced, and its `failure` error if the folder
    cannot be written. Raises UsageError if the path is a folder or a device, or if the output cannot be `-`.
    """
    inputs = _RUNNING.get().inputs
    checked_paths = list[Path]()
    for main_path, kind in outputs:
        if main_path == STANDARD_OUTPUT:
            _standard_output(kind)
            continue
        if _is_stream(main_path, kind):
            continue
        for path, file_kind in {
            main_path: kind,
            **{Path(f"{main_path}{suffix}"): file_kind for suffix, file_kind in kind.beside.items()},
        }.items():
            with _write_errors(path, kind):
                if any(_is_same_file(path, other) for other in checked_paths):
                    raise kind.refusal(str(path), "two outputs would be written to this file", _OTHER_NAME_HINT)
                if objection := _refusal_reason(path, file_kind, inputs):
                    raise kind.refusal(str(path), *objection)
                _check_folder(path, kind)
            checked_paths.append(path)


def write_output(path: Path, kind: FileKind, data: bytes) -> None:
    """Write one file, completely or not at all.

    Raises:
        HsmctlError: as `output_stream`.
    """
    with output_stream(path, kind) as stream:
        stream.write(data)


@contextmanager
def output_stream(path: Path, kind: FileKind) -> Iterator[BinaryIO]:
    """Yield a stream whose content appears at the path only if the `with` block ends without an error.

    Standard output and the other open streams get the content at once. Raises the errors of `check_outputs`, and
    Unreachable if the disk is full or has failed.
    """
    check_outputs((path, kind))
    with _write_errors(path, kind):
        if path == STANDARD_OUTPUT:
            stdout = _standard_output(kind).buffer
            yield stdout
            stdout.flush()
            return
        if _is_stream(path, kind):
            with _open_stream(path) as stream:
                yield stream
            return
        if kind.makes_folder:
            private_folder(path.absolute().parent)
        with atomic_writer(path, kind.mode, replaces=kind.earlier is not None) as stream:
            yield stream
            check_outputs((path, kind))


def _standard_output(kind: FileKind) -> TextIO:
    """Return the command's standard output, or raise UsageError if this kind of output cannot go there."""
    stdout = _RUNNING.get().stdout
    what = "cannot write to standard output"
    if stdout is None:
        raise UsageError(what, "this output must be a file", "name a file")
    if kind.beside:
        raise UsageError(what, f"{' and '.join(f'FILE{suffix}' for suffix in kind.beside)} go beside it", "name a file")
    if kind.is_secret and stdout.isatty():
        raise UsageError(what, "it is a terminal, and the output is secret", "name a file, or use a pipe")
    return stdout


def _is_stream(path: Path, kind: FileKind) -> bool:
    return kind.earlier is not None and not kind.beside and bool(_STREAM.fullmatch(str(path)))


def _open_stream(stream: Path) -> BinaryIO:
    """Open /dev/null, or duplicate the descriptor that a path such as /dev/fd/3 stands for.

    Opening the path itself could give write access to a file that the descriptor only reads.
    """
    if stream.name == "null":
        return stream.open("wb")
    return os.fdopen(os.dup({"stdout": 1, "stderr": 2}.get(stream.name) or int(stream.name)), "wb")


def _refusal_reason(path: Path, kind: FileKind, inputs: Iterable[Path]) -> tuple[str, str] | None:
    """Return why the file may not be written and what to do about it, or None if it may be written."""
    if purpose := own_file(path, _RUNNING.get().environ):
        return purpose, _OTHER_NAME_HINT
    if kind.earlier is None:
        if os.path.lexists(path):
            return ("the file exists", _MOVE_HINT)
        return None
    if not path.exists():
        return None
    if not path.is_file():
        raise UsageError(str(path), "not a regular file", _OTHER_NAME_HINT)
    if not kind.updated and any(_is_same_file(path, input_path) for input_path in inputs):
        return "it is an input of this command", _OTHER_NAME_HINT
    with path.open("rb") as stream:
        content = stream.read(LARGEST_DOCUMENT)
    if holds_key(content):
        return "it holds a private or secret key", _OTHER_NAME_HINT
    is_earlier = not content or re.match(kind.earlier, content, re.DOTALL)
    if is_earlier:
        return None
    return ("the file exists and is not an earlier output of this command", _MOVE_HINT)


def _is_same_file(path: Path, other: Path) -> bool:
    with suppress(OSError, ValueError):
        return os.path.realpath(path) == os.path.realpath(other) or path.samefile(other)
    return False


def _check_folder(path: Path, kind: FileKind) -> None:
    folder = path.parent
    if kind.makes_folder:
        folder = next(parent for parent in path.absolute().parents if parent.exists())
    if not folder.is_dir() or not os.access(folder, os.W_OK):
        why = "its folder cannot be written" if folder.is_dir() else "its folder does not exist"
        raise kind.failure(str(path), why, shell_line(t"ls -ld {folder}"))


@contextmanager
def _write_errors(path: Path, kind: FileKind) -> Iterator[None]:
    """Convert an OSError from checking or writing an output into an error of hsmctl with a hint."""
    try:
        yield
    except BrokenPipeError:
        raise
    except FileExistsError as error:
        raise kind.refusal(str(path), "the file exists", _MOVE_HINT) from error
    except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
        raise kind.failure(str(path), error.strerror or str(error), shell_line(t"ls -ld {path.parent}")) from error
    except OSError as error:
        if path == STANDARD_OUTPUT:
            raise Unreachable("standard output", error.strerror or str(error)) from error
        hint = "check the name, and the free space: " + shell_line(t"df -h {path.parent}")
        raise Unreachable(f"{path} cannot be written", error.strerror or str(error), hint) from error
