"""Several contexts and regions shown together. Each has its own services, arming and journal.

Their data is combined. A context that cannot be read is shown as a problem and does not hide the others.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.other_contexts import OtherContexts

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from hsmctl.screens.state.problem import Problem

    from hsmctl.aws.cluster import Cluster

T = TypeVar("T")
ALL = "all"
"""Stands for all regions with CloudHSM."""


class UnopenedContext(NamedTuple):
    """A context that cannot be opened, because its configuration is invalid."""

    name: str
    error: HsmctlError


class OpenedContexts(NamedTuple):
    """The services of the contexts and regions asked for."""

    connections: tuple[Connection, ...]
    closed: tuple[UnopenedContext, ...] = ()


def open_contexts(elsewhere: OtherContexts, contexts: Sequence[str | None], regions: Sequence[str]) -> OpenedContexts:
    """Open these regions of these contexts. Without a region, each context's own; None is the current context.

    Raises:
        HsmctlError: none can be opened.
    """
    connections, closed = list[Connection](), list[UnopenedContext]()
    for context in contexts:
        try:
            connections += [elsewhere.open(context, region) for region in _named(elsewhere, context, regions)]
        except HsmctlError as error:
            closed.append(UnopenedContext(context or "current context", error))
    if not connections:
        raise closed[0].error
    return OpenedContexts(tuple(connections), tuple(closed))


def _named(elsewhere: OtherContexts, context: str | None, regions: Sequence[str]) -> Sequence[str | None]:
    if list(regions) == [ALL]:
        return elsewhere.open(context, None).aws.regions()
    return regions or [None]


class SessionGroup:
    """All contexts and regions shown; at least one."""

    def __init__(self, surveys: Sequence[ContextSession], closed: Sequence[UnopenedContext] = ()) -> None:
        self.surveys = tuple(surveys)
        self.closed = tuple(closed)
        self._merged: tuple[tuple[FleetState, ...], FleetState] | None = None
        self._problems: tuple[FleetState | None, tuple[Problem, ...]] = None, ()
        self._whose: Mapping[str, ContextSession] = {}

    @property
    def many(self) -> bool:
        """Whether there are several."""
        return len(self.surveys) + len(self.closed) > 1

    @property
    def contexts(self) -> int:
        """Number of contexts."""
        return len({survey.connection.context.name for survey in self.surveys}) + len(self.closed)

    @property
    def estate(self) -> FleetState:
        """The combined data."""
        if not self.many:
            return self.surveys[0].estate
        known = tuple(survey.estate for survey in self.surveys)
        if self._merged is None or any(one is not other for one, other in zip(known, self._merged[0], strict=True)):
            self._merged = known, self._merge(known)
        return self._merged[1]

    @property
    def problems(self) -> tuple[Problem, ...]:
        """Everything that needs attention, worst first."""
        estate = self.estate
        if estate.answered and self._problems[0] is not estate:
            from hsmctl.screens.state.cluster_problems import all_problems

            self._problems = estate, all_problems(estate)
        return self._problems[1]

    def of(self, cluster: Cluster) -> ContextSession | None:
        """Return the context that the cluster belongs to. If two show the same cluster, the first."""
        return self._whose.get(cluster.cluster_id) if self.many and self.estate else self.surveys[0]

    def count_text(self) -> str:
        """Return how many there are and how many were read; empty if there is only one."""
        if not self.many:
            return ""
        read = sum(survey.estate.clusters is not None and survey.estate.error is None for survey in self.surveys)
        places = len(self.surveys) + len(self.closed)
        return f"{places} regions" if read == places else f"{read} of {places} regions read"

    def _merge(self, known: Sequence[FleetState]) -> FleetState:
        """Combine the data. A cluster that two contexts show is included once."""
        pairs = [(survey, cluster) for survey in self.surveys for cluster in survey.estate.clusters or ()]
        self._whose = {cluster.cluster_id: survey for survey, cluster in reversed(pairs)}
        clusters = tuple(cluster for survey, cluster in pairs if self._whose[cluster.cluster_id] is survey)
        silent = not self.closed and all(estate.clusters is None for estate in known)
        return known[0]._replace(
            clusters=None if silent else clusters,
            read_at=min(filter(None, (estate.read_at for estate in known)), default=None),
            status_read_at=min(filter(None, (estate.status_read_at for estate in known)), default=None),
            reading=any(estate.reading for estate in known),
            error=None,
            status_error=None,
            checks=_first(estate.checks for estate in known),
            holds=_first(estate.holds for estate in known),
            statuses=_first(estate.statuses for estate in known),
            runs=tuple(sorted(chain.from_iterable(estate.runs for estate in known), key=lambda run: run.began)),
            awaited=sum(not estate.answered for estate in known),
            unread=tuple(self._unread()),
            unfinished=tuple(self._unfinished().values()),
        )

    def _unfinished(self) -> Mapping[str, Problem]:
        """Each once, with its context and region. The screen of operations is that of the first context."""
        return _first(
            {
                each.text: each
                if survey is self.surveys[0]
                else replace(each, where=context_name(survey), noun="cluster")
                for each in survey.estate.unfinished
            }
            for survey in self.surveys
        )

    def _unread(self) -> Iterable[Problem]:
        for survey in self.surveys:
            for error in filter(
                None, (survey.estate.error, None if survey.estate.error else survey.estate.status_error)
            ):
                yield _problem(context_name(survey), error)
        yield from (_problem(each.name, each.error) for each in self.closed)


def context_name(survey: ContextSession) -> str:
    """Return the name of context and region, as in `prod/eu-central-1`."""
    context, region = survey.connection.context, survey.estate.region
    return "/".join(part for part in (context.name, region or context.region) if part) or "AWS"


def open_sessions(opened: OpenedContexts, publish: Callable[[FleetState], None]) -> SessionGroup:
    """Create a survey for each context and region."""
    return SessionGroup([ContextSession(connection, publish) for connection in opened.connections], opened.closed)


def _problem(where: str, error: HsmctlError) -> Problem:
    from hsmctl.screens.state.problem import Problem

    return Problem(mark=Mark.UNREADABLE, brief="not read", text=f"could not be read: {error}", error=error, where=where)


def _first(parts: Iterable[Mapping[str, T]]) -> Mapping[str, T]:
    """Merge mappings; for a repeated key, the first value counts."""
    found: Mapping[str, T] = {}
    for part in parts:
        found = {**part, **found}
    return found
