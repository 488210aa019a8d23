"""Opens several contexts and regions, and merges their data so that the screens can show them together.

Each context and region has its own `ContextSession`, with its own connection, permission for changes and journal.

`SessionGroup` merges their snapshots into one; the app has a group even for a single context. A context that cannot be
read is shown as a problem and does not hide the others.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.settings import ContextKind
from hsmctl.connection import Connection
from hsmctl.screens.state.facts.fleet_state import FleetState, KnownProblems
from hsmctl.screens.state.session.context_session import ContextSession, ShownToken
from hsmctl.screens.state.session.lab_session import LabSession
from hsmctl.screens.state.session.other_contexts import OtherContexts
from hsmctl.screens.state.words.shell_commands import for_shell

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.status.rules.problem import Problem

ALL = "all"
"""Stands for all regions with CloudHSM."""


class UnopenedContext(NamedTuple):
    """A context that cannot be opened, because its configuration is invalid."""

    name: str
    error: HsmctlError


class OpenedContexts(NamedTuple):
    """The connections that were opened, and in `closed` the contexts that could not be."""

    connections: tuple[Connection, ...]
    closed: tuple[UnopenedContext, ...] = ()


def open_contexts(
    other_contexts: OtherContexts, contexts: Sequence[str | None], regions: Sequence[str]
) -> OpenedContexts:
    """Open these regions of these contexts. Without a region, each context's own; None is the current context.

    Raises:
        HsmctlError: none can be opened.
    """
    connections = list[Connection]()
    closed = list[UnopenedContext]()
    for context in contexts:
        try:
            connections += [
                other_contexts.open(context, region) for region in _regions_of(other_contexts, context, regions)
            ]
        except HsmctlError as error:
            closed.append(UnopenedContext(context or "current context", error))
    if not connections:
        raise closed[0].error
    return OpenedContexts(tuple(connections), tuple(closed))


def _regions_of(other_contexts: OtherContexts, context: str | None, regions: Sequence[str]) -> Sequence[str | None]:
    if list(regions) == [ALL]:
        return other_contexts.open(context, None).aws.regions()
    return regions or [None]


class SessionGroup:
    """The sessions of all contexts and regions that are shown; there is at least one.

    `members` are the sessions, and `closed` the contexts that could not be opened.
    """

    def __init__(self, members: Sequence[ContextSession], closed: Sequence[UnopenedContext] = ()) -> None:
        self.members = tuple(members)
        self.closed = tuple(closed)
        self._merged: tuple[tuple[FleetState, ...], FleetState] | None = None
        self._problems: tuple[FleetState | None, tuple[Problem, ...]] = None, ()
        self._session_of: Mapping[str, ContextSession] = {}

    @property
    def many(self) -> bool:
        """Return whether several contexts or regions are shown."""
        return self.total > 1

    @property
    def contexts(self) -> int:
        """Return the number of contexts."""
        return len({session.connection.context.name for session in self.members}) + len(self.closed)

    @property
    def fleet(self) -> FleetState:
        """The merged snapshot of all sessions. It is cached until one of theirs is replaced."""
        if not self.many:
            return self.members[0].fleet
        fleets = tuple(session.fleet for session in self.members)
        if self._merged is None or any(
            fleet is not merged_from for fleet, merged_from in zip(fleets, self._merged[0], strict=True)
        ):
            self._merged = fleets, self._merge(fleets)
        return self._merged[1]

    @property
    def problems(self) -> tuple[Problem, ...]:
        """Return everything that needs attention, worst first; nothing until some data or an error has arrived."""
        fleet = self.fleet
        if fleet.answered and self._problems[0] is not fleet:
            from hsmctl.screens.state.verdicts.cluster_problems import all_problems

            self._problems = fleet, all_problems(fleet._replace(unread=(*fleet.unread, *self._token_problems())))
        return self._problems[1]

    @property
    def known_problems(self) -> KnownProblems:
        """All problems, together with whether any cluster's status is outdated."""
        return KnownProblems(self.problems, bool(self.fleet.old_statuses))

    def _token_problems(self) -> Iterable[Problem]:
        """Yield the problems from comparing tokens, except in contexts whose clusters' checks report them."""
        open_sync = Fix(says="Open Sync with enter; delete no copy")
        for session in self.members:
            check = session.fleet.token_check
            if check and check.judgement and not session.fleet.clusters:
                for problem in check.judgement.problems:  # their own advice is for the HSMs of a cluster
                    yield replace(problem, remedy=replace(problem.remedy, fix=NO_FIX, suggestion=open_sync))

    @property
    def uses_aws(self) -> bool:
        """Return whether any context has more than tokens."""
        return bool(self.closed) or any(session.uses_aws for session in self.members)

    @property
    def tokens(self) -> tuple[ShownToken, ...]:
        """Return the tokens of all contexts; each once, however many regions of its context are shown.

        Every region's session lists the same tokens. The one in whose region AWS has listed the token's `cluster` is
        preferred; otherwise the first counts.
        """
        by_identity: dict[tuple[str, str], ShownToken] = {}
        for session in self.members:
            for token in session.tokens:
                if token.cluster or token.identity not in by_identity:
                    by_identity[token.identity] = token
        return tuple(by_identity.values())

    def of(self, cluster: Cluster) -> ContextSession | None:
        """Return the context that the cluster belongs to. If two show the same cluster, the first."""
        # Reading `fleet` merges the snapshots if necessary, which brings `_session_of` up to date.
        if self.many and self.fleet:
            return self._session_of.get(cluster.cluster_id)
        return self.members[0]

    @property
    def total(self) -> int:
        """Return the number of regions of all contexts; a context that could not be opened counts as one."""
        return len(self.members) + len(self.closed)

    @property
    def read(self) -> int:
        """Return the number of regions that were read."""
        return sum(session.fleet.clusters is not None and session.fleet.error is None for session in self.members)

    def _merge(self, fleets: Sequence[FleetState]) -> FleetState:
        """Combine the members' snapshots. A cluster that two contexts show is included once, from the first.

        The merged snapshot has no error of its own, because one failed region must not make all look unreadable: each
        member's error becomes a problem in `unread`.
        """
        pairs = [(session, cluster) for session in self.members for cluster in session.fleet.clusters or ()]
        self._session_of = {cluster.cluster_id: session for session, cluster in reversed(pairs)}
        clusters = tuple(cluster for session, cluster in pairs if self._session_of[cluster.cluster_id] is session)
        none_answered = not self.closed and all(fleet.clusters is None for fleet in fleets)
        known_clusters = None if none_answered else clusters
        return fleets[0]._replace(
            clusters=known_clusters,
            read_at=min(filter(None, (fleet.read_at for fleet in fleets)), default=None),
            status_read_at=min(filter(None, (fleet.status_read_at for fleet in fleets)), default=None),
            reading=any(fleet.reading for fleet in fleets),
            slow_seconds=max(fleet.slow_seconds for fleet in fleets),
            error=None,
            status_error=None,
            holds_error=None,
            checks=_merge_first_wins(fleet.checks for fleet in fleets),
            holds=_merge_first_wins(fleet.holds for fleet in fleets),
            problems=_merge_first_wins(fleet.problems for fleet in fleets),
            statuses=_merge_first_wins(fleet.statuses for fleet in fleets),
            old_statuses=frozenset().union(*(fleet.old_statuses for fleet in fleets)),
            old_checks=frozenset().union(*(fleet.old_checks for fleet in fleets)),
            runs=tuple(sorted(chain.from_iterable(fleet.runs for fleet in fleets), key=lambda run: run.began)),
            awaited=sum(not fleet.answered for fleet in fleets),
            unread=tuple(self._unread_problems()),
            unfinished=tuple(self._unfinished_problems()),
            deleted=tuple(self._deletion_problems()),
        )

    def _deletion_problems(self) -> Iterable[Problem]:
        """Yield the deleted clusters, unless the settings mean a namesake in another region of the same context.

        Their steps are left out, because a form would open in the context that is selected.
        """
        for session in self.members:
            context = session.connection.context
            regions = (other.fleet for other in self.members if other.connection.context.name == context.name)
            other_regions = (fleet for fleet in regions if fleet.region != session.fleet.region)
            names = {cluster.name for fleet in other_regions for cluster in fleet.clusters or ()}
            where = context_name(session)
            open_alone = Fix(says=f"Open {where} alone to see how to restore it.")
            for problem in session.fleet.deleted:
                if problem.location not in names:
                    remedy = replace(problem.remedy, suggestion=open_alone, steps=(), repair=None)
                    yield replace(problem, location=f"{problem.location} in {where}", remedy=remedy)

    def _unfinished_problems(self) -> Iterable[Problem]:
        """Yield each piece of unfinished work once, with its context and region unless that is the first.

        Unfinished work is an interrupted operation or the leftovers of a restore test. A problem with an `error` says
        that something could not be read, and is yielded for every session that has it.
        """
        seen_identities: set[Hashable] = set()
        for session in self.members:
            if session is self.members[0]:
                location = ""
            else:
                location = context_name(session)
            for problem in session.fleet.unfinished:
                if problem.error or problem.identity not in seen_identities:
                    seen_identities.add(problem.identity)
                    yield replace(problem, location=location)

    def _unread_problems(self) -> Iterable[Problem]:
        """Yield a problem for each context and region that could not be read, with advice for that context."""
        for session in self.members:
            if error := session.fleet.unread_because:
                yield for_shell(_unread_problem(error, context_name(session)), session.connection.context)
        for name, error in self.closed:
            yield _unread_problem(error, name)


def _unread_problem(error: HsmctlError, location: str) -> Problem:
    from hsmctl.status.rules.region_problems import unread_region_problem  # the first frame imports no rules

    return unread_region_problem(error, location)


def context_name(session: ContextSession) -> str:
    """Return the name of context and region, as in `prod/eu-central-1`."""
    context = session.connection.context
    region = session.fleet.region
    return "/".join(part for part in (context.name, region or context.region) if part) or "AWS"


def open_sessions(opened: OpenedContexts, publish: Callable[[FleetState], None]) -> SessionGroup:
    """Create a session for each context and region."""
    sessions = []
    for connection in opened.connections:
        session_type = LabSession if connection.context.kind is ContextKind.LAB else ContextSession
        sessions.append(session_type(connection, publish))
    return SessionGroup(sessions, opened.closed)


def _merge_first_wins[T](mappings: Iterable[Mapping[str, T]]) -> Mapping[str, T]:
    """Merge mappings; for a repeated key, the first value counts."""
    merged: Mapping[str, T] = {}
    for mapping in mappings:
        merged = {**mapping, **merged}
    return merged
