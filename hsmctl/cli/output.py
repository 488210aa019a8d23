"""Writes all output: the answer to standard output, and progress, warnings and errors to standard error.

`Session.show` passes a document and its `View` to `Output.answer`, which writes the format that `-o` has chosen: tables
for people, `name` for shells, JSON for programs, and `nagios`, `prometheus` and `junit` for monitoring and CI. Only a
*check*, a command with a verdict such as `sync check`, has the last three.

Control characters in text are always escaped. Colour and width matter only on a terminal.
"""

import io
import json
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from typing import BinaryIO, TextIO, assert_never

import click

from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import ShellContext, advice_for_json, advice_lines, caution_first, without_alternatives
from hsmctl.base.errors import DeviceError, ExitCode, HsmctlError, Unreachable, UsageError
from hsmctl.base.json_encoding import json_text, json_value
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import clip_long_words, printable
from hsmctl.cli.progress_line import LINE
from hsmctl.cli.suggestions import with_runnable_commands
from hsmctl.cli.table import Heading
from hsmctl.cli.view import AnswerOrigin, MonitoringResult, Page, View


class Format(StrEnum):
    """The values of `-o`."""

    TABLE = "table"
    WIDE = "wide"
    JSON = "json"
    JSONL = "jsonl"
    NAME = "name"
    NAGIOS = "nagios"
    PROMETHEUS = "prometheus"
    JUNIT = "junit"
    CSV = "csv"
    CYCLONEDX = "cyclonedx"
    OCSF = "ocsf"


USUAL = tuple(
    output_format for output_format in Format if output_format not in (Format.CSV, Format.CYCLONEDX, Format.OCSF)
)
"""The formats that every command's -o parses; the others are exports of single commands."""

VERDICTS = (Format.NAGIOS, Format.PROMETHEUS, Format.JUNIT)
"""The formats that only checks have."""

_ADVICE_BY_FORMAT: Mapping[Format, Callable[[str], str]] = {
    Format.JSON: advice_for_json,
    Format.JSONL: advice_for_json,
    Format.NAGIOS: without_alternatives,
    Format.JUNIT: without_alternatives,
    Format.CSV: caution_first,
}
"""How advice is worded in the formats where it has only one line."""


@dataclass(kw_only=True)
class Output:
    """The output streams of one run, and the format of its answer."""

    stdout: TextIO
    stderr: TextIO
    environ: Mapping[str, str]
    format: Format = Format.TABLE
    query: str | None = None
    """The JMESPath expression of --query; None without one."""
    service: str = "HSMCTL"
    """The service name in a Nagios line."""
    colour: bool = True
    headings: bool = True
    """Whether tables have the titles of their columns."""
    shell_context: Callable[[], ShellContext] = ShellContext
    """Returns the options that a suggested command needs to run in the same context."""
    cluster: str | None = None
    """The cluster that the running command is about; suggested commands without a cluster get this one."""
    cluster_names: Callable[[], ClusterNames] = ClusterNames
    """Returns the names of the clusters that are known so far."""
    risk: str = ""
    """A sentence about a danger that the command leaves behind; its answer or error begins with it."""
    changed: bool | None = None
    """Whether the command has changed anything; None if it is no change."""
    has_begun_operation: bool = False
    """Whether an operation has begun, which must not stop halfway because nobody reads its progress."""
    _has_said_risk: bool = False

    def check(self, *, may_check: bool) -> None:
        """Refuse a format or query that does not fit the command, before anything is done.

        Args:
            may_check: Whether the command is a check, and so supports the monitoring formats.
        """
        if self.format in VERDICTS and not may_check:
            raise UsageError(f"-o {self.format}", "this command is not a check", "use it with sync check")
        if self.query is not None and self.format not in (Format.JSON, Format.JSONL):
            raise UsageError("--query", f"it does not work with -o {self.format}", "use -o json or -o jsonl")
        if self.query is not None:
            _compile_query(self.query)

    def answer[T](
        self, view: View[T], document: T, origin: AnswerOrigin, now: datetime, warnings: tuple[str, ...], code: int
    ) -> int:
        """Write the document in the chosen format, and return `code`, or the Nagios state for `-o nagios`.

        Warnings are part of the envelope in `-o json`, and go to standard error after a table, names or an export. The
        other formats, and a query, leave them out. `risk` is the first line of a table, and otherwise the first
        warning.

        Args:
            origin: The account and region that answered, and whether that was AWS or the lab.
            code: The command's exit code.
        """
        if self.risk and self.format in (Format.TABLE, Format.WIDE):
            self.text([f"{Mark.BAD.glyph} {self.risk}"])
        elif self.risk:
            warnings = (self.risk, *warnings)
        self.cluster = getattr(document, "cluster_id", None) or self.cluster
        document = self.runnable(document)
        warnings = self.runnable(warnings)
        match self.format:
            case Format.NAGIOS:
                return self._write_nagios_result(_verdict(view, document), lab=origin.environment == "lab")
            case Format.PROMETHEUS:
                from hsmctl.cli.prometheus_text import exposition

                if isinstance(self.stdout, io.TextIOWrapper):
                    self.stdout.reconfigure(encoding="utf-8")  # whatever the locale is
                self.write(exposition(view.name, _verdict(view, document), origin, now))
            case Format.JUNIT:
                from hsmctl.cli.junit_xml import junit_xml

                self.write(junit_xml(view.name, _verdict(view, document), origin, now))
            case Format.JSON | Format.JSONL if self.query is not None:
                self._write_matches(_compile_query(self.query)(json_value(document)))
            case Format.JSON:
                self.write(json_text(envelope(view, document, origin, now, warnings, code, changed=self.changed)))
            case Format.JSONL:
                for element in view.items(document):
                    self.write(json.dumps(json_value(element)))
            case Format.NAME:
                self.text(view.names(document))
                self._warn(warnings)
            case Format.TABLE | Format.WIDE:
                self._write_table(view, document, now)
                self._warn(warnings)
            case Format.CSV | Format.CYCLONEDX | Format.OCSF:
                self.write(view.exports[self.format](document).removesuffix("\n"))
                self._warn(warnings)
            case _:
                assert_never(self.format)
        return code

    def runnable[T](self, document: T) -> T:
        """Return the document or text with the cluster and context added to each suggested command.

        A plain `str` holds no suggested command, because those are of a subclass, so it is returned as it is.
        """
        if type(document) is str:
            return document
        reword = _ADVICE_BY_FORMAT.get(self.format, str)
        return with_runnable_commands(document, self.shell_context(), self.cluster, reword=reword)

    @contextmanager
    def redirect_to(self, stream: BinaryIO) -> Iterator[None]:
        """Write answers to this stream instead of standard output."""
        original_stdout = self.stdout
        self.stdout = io.TextIOWrapper(stream, "utf-8", newline="\n")
        try:
            yield
            self.stdout.flush()
        finally:
            self.stdout.detach()
            self.stdout = original_stdout

    def text(self, lines: Iterable[str]) -> None:
        """Write lines of text to standard output."""
        adapt = self._line_adapter(self.stdout)
        for line in lines:
            self.write(adapt(self.runnable(line)))

    def text_on_stderr(self, text: str) -> None:
        """Write several lines to standard error."""
        for line in text.splitlines():
            self.say(line)

    def flush(self) -> None:
        """Write everything that is still in the buffer of standard output.

        Raises:
            Unreachable: it could not be written; the rest is dropped.
            BrokenPipeError: the reader closed the pipe.
        """
        try:
            self.stdout.flush()
        except OSError as error:
            raise self._write_error(error) from error

    def say(self, line: str) -> None:
        """Write one line to standard error."""
        with LINE.hidden():
            try:
                self.stderr.write(self._adapt_line(self.runnable(line), self.stderr) + "\n")
                self.stderr.flush()
            except OSError:
                if not self.has_begun_operation:
                    raise
                _discard_output(self.stderr)

    def prompt(self, question: str) -> None:
        """Write a question to standard error, without a line break."""
        self.stderr.write(self._adapt_line(question, self.stderr) + " ")
        self.stderr.flush()

    def progress(self, title: str) -> AbstractContextManager[None]:
        """Return a context manager that shows a progress line on a terminal while the command is silent."""
        if not self.interactive or self.environ.get("TERM", "dumb") == "dumb":
            return nullcontext()
        return LINE.shown(title, self.stderr, self._line_adapter(self.stderr))

    def adapt_to_stdout(self, text: str) -> str:
        """Return a text of hsmctl's own without the styles and characters that standard output does not support."""
        from hsmctl.cli.terminal_text import ascii_only

        if not self._has_colour(self.stdout):
            text = click.unstyle(text)
        if _is_ascii_only(self.stdout, self.environ):
            return ascii_only(text)
        return text

    def say_risk(self) -> None:
        """Write `risk` to standard error, at most once, for a command that did not finish."""
        if self.risk and not self._has_said_risk:
            self._has_said_risk = True
            self.say("hsmctl: " + self.risk)

    def error(self, error: HsmctlError, code: int, *, lab: bool = False) -> int:
        """Write the error in the chosen format, and return the exit code.

        Args:
            lab: Whether the command ran against the emulation, which a Nagios line then says.
        """
        message = self.runnable(str(error))
        hint = self.runnable(error.hint)
        if self.risk:
            message = f"{self.risk}. {message}"
        if self.format is Format.NAGIOS:
            if hint:
                message += f", next: {hint}"
            self._write_nagios_line(NagiosState.UNKNOWN, message, {}, lab=lab)
            return NagiosState.UNKNOWN
        if self.format in (Format.JSON, Format.JSONL):
            fields = {
                "code": _error_code(error, code),
                "message": message,
                "hint": hint or None,
                "exit": int(code),
                "reason": error.reason,
            }
            self.stderr.write(json.dumps({"error": fields}) + "\n")
            return code
        self.say_risk()
        self.say(clip_long_words(f"hsmctl: {self.runnable(str(error))}"))
        if hint:
            self._say_hint(hint)
        return code

    def advise(self, hint: str) -> None:
        """Write a hint to standard error after a table, such as a setting that gives a fuller answer."""
        if self.format in (Format.TABLE, Format.WIDE):
            self.flush()
            self._say_hint(hint)

    def _say_hint(self, hint: str) -> None:
        for line in advice_lines("hint: ", self.runnable(hint)):
            self.say(line)

    @property
    def interactive(self) -> bool:
        """Return whether standard error is a terminal."""
        return self.stderr.isatty()

    @property
    def is_for_people(self) -> bool:
        """Return whether the answer is in the default format, which people read."""
        return self.format is Format.TABLE

    @property
    def _width(self) -> int | None:
        if self.stdout.isatty():
            return shutil.get_terminal_size().columns
        return None

    def _write_matches(self, matches: object) -> None:
        """Write the result of a query: one document, or one element per line."""
        if self.format is Format.JSONL and isinstance(matches, list):
            for element in matches:
                self.write(json.dumps(element))
        else:
            self.write(json_text(matches))

    def _write_table[T](self, view: View[T], document: T, now: datetime) -> None:
        """Write a table or details; if there is nothing to show, say so on standard error."""
        if view.nothing and not view.items(document):
            self.say(view.nothing)
            return
        lines = view.lines(
            document, Page(now=now, wide=self.format is Format.WIDE, width=self._width, clusters=self.cluster_names())
        )
        self.text(line for line in lines if self.headings or not isinstance(line, Heading))

    def _write_nagios_result(self, check: MonitoringResult, *, lab: bool) -> int:
        self._write_nagios_line(check.level, check.says, check.figures, lab=lab)
        return check.level

    def _write_nagios_line(self, level: NagiosState, says: str, figures: Mapping[str, int], *, lab: bool) -> None:
        """Write a Nagios line; `|` separates the performance data, so it cannot be part of the text."""
        line = f"{self.service} {level.name} - {says}".replace("|", "/")
        if lab:
            line = f"LAB {line}"
        performance_data = " ".join(f"{name}={value}" for name, value in figures.items())
        if performance_data:
            line += f" | {performance_data}"
        self.write(self._adapt_line(line, self.stdout))

    def _warn(self, warnings: Iterable[str]) -> None:
        for warning in warnings:
            for line in advice_lines("warning: ", warning):
                self.say(line)

    def write(self, line: str) -> None:
        """Write a line to standard output as it is."""
        LINE.end()
        try:
            self.stdout.write(line + "\n")
        except OSError as error:
            raise self._write_error(error) from error

    def _write_error(self, error: OSError) -> Exception:
        """Return the error for a failed write to standard output; the rest of the answer is dropped."""
        if isinstance(error, BrokenPipeError):
            return error
        _discard_output(self.stdout)
        return Unreachable("standard output", error.strerror or str(error))

    def _adapt_line(self, line: str, stream: TextIO) -> str:
        """Return the line with the colours and characters that the stream supports."""
        return self._line_adapter(stream)(line)

    def _has_colour(self, stream: TextIO) -> bool:
        return self.colour and stream.isatty() and not self.environ.get("NO_COLOR")

    def _line_adapter(self, stream: TextIO) -> Callable[[str], str]:
        """Return a function that adapts lines to the stream, whose abilities are determined only once."""
        coloured = self._has_colour(stream)
        is_ascii = _is_ascii_only(stream, self.environ)
        if not is_ascii and not coloured:
            return _escape_controls
        from hsmctl.cli.terminal_text import ascii_only, coloured_mark

        def draw(line: str) -> str:
            line = _escape_controls(line)
            if coloured:
                line = coloured_mark(line)
            if is_ascii:
                line = ascii_only(line)
            return line

        return draw


def _escape_controls(line: str) -> str:
    """Return the line with tabs expanded and control characters escaped."""
    if line.isprintable():
        return line
    return printable(line.expandtabs())


def envelope[T](
    view: View[T],
    document: T,
    origin: AnswerOrigin,
    now: datetime,
    warnings: tuple[str, ...],
    code: int = ExitCode.OK,
    *,
    changed: bool | None = None,
) -> dict[str, object]:
    """Return the JSON object that wraps an answer with its schema, time, origin, warnings and outcome."""
    return {
        "schema": f"hsmctl/{view.schema}",
        "generated_at": now,
        "environment": origin.environment,
        "account": origin.account,
        "region": origin.region,
        "data": document,
        "warnings": warnings,
        "exit": code,
        "changed": changed,
    }


def _compile_query(query: str) -> Callable[[object], object]:
    """Return a function that runs the JMESPath query; the library is imported only when there is a query."""
    import jmespath
    from jmespath.exceptions import JMESPathError

    def search(value: object) -> object:
        try:
            matches: object = expression.search(value)
            json.dumps(matches)
        except (JMESPathError, TypeError) as error:
            # The result of a query such as `&name` is an expression, which JSON cannot represent.
            raise _bad_query(error) from error
        return matches

    try:
        expression = jmespath.compile(query)
    except JMESPathError as error:
        raise _bad_query(error) from error
    return search


def _bad_query(error: ValueError | TypeError) -> UsageError:
    return UsageError("--query", " ".join(str(error).split()), "see jmespath.org")


def _error_code(error: HsmctlError, code: int) -> str:
    """Return the code of the error: its PKCS#11 return value if it has one, else the name of its exit code."""
    if isinstance(error, DeviceError) and error.ckr:
        return error.ckr
    return ExitCode(code).name.lower()


def _verdict[T](view: View[T], document: T) -> MonitoringResult:
    """Return the document's result for the monitoring formats, which only checks have."""
    if view.check is None:
        raise UsageError(view.schema, "it is not a check", "-o json")
    return view.check(document)


def _is_ascii_only(stream: TextIO, environ: Mapping[str, str]) -> bool:
    """Return whether the stream shows only ASCII, because of its encoding or the locale."""
    locale = environ.get("LC_ALL") or environ.get("LC_CTYPE") or environ.get("LANG") or ""
    encoding = (stream.encoding or "ascii").lower().replace("-", "")
    return locale in ("C", "POSIX") or not encoding.startswith("utf")


def _discard_output(stream: TextIO) -> None:
    """Drop what is buffered for the stream and all that follows, so that no later flush fails."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
