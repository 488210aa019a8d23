"""The parts of an answer: a document with a schema, and its form as text, as names and as a check.

A `View` describes one kind of document; `output` writes it. Documents are frozen dataclasses of plain values, defined
beside the commands of their noun, which convert domain values into them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from types import GenericAlias
from typing import Any, Generic, TypeVar

from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.scale import Level as Level
from hsmctl.cli.table import Column, table

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class Page:
    """The time, width and detail for which text is written."""

    now: datetime
    wide: bool = False
    width: int | None = None
    """Columns of the terminal, None without a terminal."""
    clusters: ClusterNames = field(default_factory=ClusterNames)


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """One result of a check: a test case in JUnit XML, a sample for Prometheus."""

    labels: Mapping[str, str]
    """What was checked, such as client, HSM and port; no two cases have the same labels."""
    level: Level
    says: str = ""
    """The problem, in one or more lines."""
    seconds: Mapping[str, float] = field(default_factory=dict)
    """Measured times by name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """The result of a command in the form that Nagios, Prometheus and JUnit outputs are written from."""

    level: Level
    says: str
    figures: Mapping[str, int]
    """The performance data."""
    cases: Sequence[Case] = ()

    def as_passed(self) -> Check:
        """Return the same check with the level OK throughout, for a result whose findings the operator has accepted."""
        return replace(self, level=Level.OK, cases=[replace(case, level=Level.OK) for case in self.cases])


@dataclass(frozen=True, slots=True, kw_only=True)
class View(Generic[T]):
    """Describes how one kind of document is written."""

    schema: str
    """noun.verb@version; a new field keeps the version, anything else raises it."""
    document: Any
    """The type of the document; its JSON Schema is derived from it."""
    lines: Callable[[T, Page], Iterable[str]]
    names: Callable[[T], Iterable[str]]
    items: Callable[[T], Sequence[object]] = lambda document: [document]
    """The elements that `-o jsonl` writes, one per line."""
    nothing: str = ""
    """The message for a table without rows."""
    check: Callable[[T], Check] | None = None
    exports: Mapping[str, Callable[[T], str]] = field(default_factory=dict)
    """Additional formats of this document."""

    @property
    def name(self) -> str:
        """Return the schema's name without its version, as `noun.verb`."""
        return self.schema.partition("@")[0]


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """The environment, account and region of an answer."""

    environment: str
    """aws or lab."""
    account: str | None
    region: str | None


def list_view(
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
