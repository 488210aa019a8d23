"""Describes how a command's answer is written in each output format.

An answer is a document: a frozen dataclass of plain values, defined beside its command. Its `View` names its JSON
schema, and has the functions that give its lines of text, its names for `-o name`, and its `MonitoringResult` for
Nagios, Prometheus and JUnit. A command passes both to `session.show`, and `output.py` does the writing.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from types import GenericAlias
from typing import Any

from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.errors import ExitCode
from hsmctl.base.scale import NagiosState
from hsmctl.cli.table import Column, table


@dataclass(frozen=True, slots=True, kw_only=True)
class Page:
    """The conditions under which text is written: the current time, the level of detail and the width."""

    now: datetime
    wide: bool = False
    """Whether `-o wide` asks for more detail."""
    width: int | None = None
    """Columns of the terminal, None without a terminal."""
    clusters: ClusterNames = field(default_factory=ClusterNames)
    """The names of the clusters that the command has read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """One result of a check: a test case in JUnit XML, a sample for Prometheus."""

    labels: Mapping[str, str]
    """What was checked, such as client, HSM and port; no two cases have the same labels."""
    level: NagiosState
    """The result as a Nagios state."""
    says: str = ""
    """The problem, in one or more lines."""
    seconds: Mapping[str, float] = field(default_factory=dict)
    """Measured times by name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MonitoringResult:
    """The result of a command in the form that Nagios, Prometheus and JUnit outputs are written from."""

    level: NagiosState
    says: str
    """The verdict as a sentence."""
    figures: Mapping[str, int]
    """Counts by name: Nagios's performance data, and gauges for Prometheus."""
    cases: Sequence[Case] = ()

    def with_exit_code(self, code: int) -> MonitoringResult:
        """Return the result as the check's exit code decides it: OK throughout if that is 0, and otherwise never OK."""
        if code == ExitCode.OK:
            cases = [replace(case, level=NagiosState.OK) for case in self.cases]
            return replace(self, level=NagiosState.OK, cases=cases)
        if self.level is NagiosState.OK:
            return replace(self, level=NagiosState.CRITICAL if code == ExitCode.NO else NagiosState.WARNING)
        return self


@dataclass(frozen=True, slots=True, kw_only=True)
class View[T]:
    """Describes how one kind of document is written."""

    schema: str
    """The schema's name, `noun.verb@version`. A new field keeps the version; any other change raises it."""
    document: Any
    """The type of the document; its JSON Schema is derived from it."""
    lines: Callable[[T, Page], Iterable[str]]
    """Returns the text of the document, for the default format and `-o wide`."""
    names: Callable[[T], Iterable[str]]
    """Returns the names that `-o name` writes, one per line."""
    items: Callable[[T], Sequence[object]] = lambda document: [document]
    """The elements that `-o jsonl` writes, one per line."""
    nothing: str = ""
    """The message for a table without rows."""
    check: Callable[[T], MonitoringResult] | None = None
    """Returns the result for the monitoring formats; None if the command is not a check."""
    exports: Mapping[str, Callable[[T], str]] = field(default_factory=dict)
    """For each additional format, such as csv, the function that writes the document in it."""

    @property
    def name(self) -> str:
        """Return the schema's name without its version, as `noun.verb`."""
        return self.schema.partition("@")[0]

    def without_clusters(self, location: str) -> View[T]:
        """Return the view for a check that found no cluster in this account and region. Monitoring never gets OK."""
        return self.with_unchecked(location, f"No clusters found in {location}")

    def with_unchecked(self, location: str, says: str) -> View[T]:
        """Return the view for a check that has missed something, as `says` explains. Monitoring never gets OK."""
        usual_check = self.check
        if usual_check is None:
            return self

        def check(document: T) -> MonitoringResult:
            result = usual_check(document)
            cases = [*result.cases, Case(labels={"place": location}, level=NagiosState.UNKNOWN, says=says)]
            if not result.cases:
                return replace(result, level=NagiosState.UNKNOWN, says=says, cases=cases)
            level = NagiosState.UNKNOWN if result.level is NagiosState.OK else result.level
            return replace(result, level=level, says=f"{says}; " + result.says, cases=cases)

        return replace(self, check=check)


@dataclass(frozen=True, slots=True, kw_only=True)
class AnswerOrigin:
    """The environment, account and region of an answer."""

    environment: str
    """Either "aws", or "lab" for hsmctl's emulation."""
    account: str | None
    region: str | None


def list_view[T](
    schema: str,
    row: type[T],
    columns: Sequence[Column[T]],
    name: Callable[[T], str],
    *,
    nothing: str = "",
) -> View[tuple[T, ...]]:
    """Return the view of a list: a table, one row a line for `-o jsonl`, and each row's `name` for `-o name`."""
    return View(
        schema=schema,
        document=GenericAlias(tuple, (row, ...)),
        lines=lambda rows, page: table(columns, rows, wide=page.wide, width=page.width),
        names=lambda rows: list(map(name, rows)),
        items=lambda rows: rows,
        nothing=nothing,
    )
