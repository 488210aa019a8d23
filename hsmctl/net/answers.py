"""Sends the AWS queries for one network snapshot and assembles the responses.

`NetCollector` works in rounds: each round names the network objects that are still needed, and `CollectedAnswers` turns
them into as few queries as possible and sends those in parallel. The responses become the sections of the snapshot, one
for each resource kind; a query that failed is reported as a "hole" (`MissingData`).
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from itertools import groupby

from hsmctl.aws.session import Caller
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Connection
from hsmctl.net.io.aws_network import AwsNetwork
from hsmctl.net.needed_objects import NeededObject, text
from hsmctl.net.rules.accounts import ACCESS_SECTION
from hsmctl.net.rules.aws_query import (
    CLIENT_VPN_DETAILS,
    READ_ONE_BY_ONE,
    JsonObject,
    NetworkAnswer,
    NetworkFailure,
    NetworkKind,
    NetworkQuery,
    SelectBy,
)
from hsmctl.net.rules.missing_data import ACTIONS

_SHARE_OF_TIME_LIMIT = 0.9
"""The share of the command's remaining time that queries may use; the rest is for showing the result."""
_OPTIONAL = (
    NetworkKind.CLIENT_VPNS,
    *CLIENT_VPN_DETAILS,
    NetworkKind.DX_CONNECTIONS,
    NetworkKind.PREFIX_LISTS,
    NetworkKind.TRANSIT_PROPAGATIONS,
    NetworkKind.VIRTUAL_INTERFACE_ROUTES,
)
"""The resource kinds whose query may fail without discarding the other responses of that account."""
_NEED_REGION = (NetworkKind.VPCS, NetworkKind.VPNS, NetworkKind.CLIENT_VPNS)
"""Kinds whose region matters later, but is not in AWS's rows."""

type SharedAnswers = dict[NetworkQuery, NetworkAnswer]
"""A cache of responses, shared by the snapshots that are collected for one result. It is never kept longer, because a
security group rule or a route can change at any time."""

type ChooseAccounts = Callable[[NeededObject], Collection[str]]
"""A function that returns the ids of the accounts to query for an object."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MissingData:
    """Something that could not be read, or that AWS shows only to another account."""

    kind: NetworkKind
    region: str
    values: tuple[str, ...]
    """The ids in the query."""
    action: str
    """The IAM action that is needed to read the data."""
    why: str
    denied: bool
    account: str = ""
    """The id of the account that owns the data, if that is why it is missing; otherwise empty."""


class CollectedAnswers:
    """The responses ("answers") for one snapshot; sends the queries that are needed and were not sent yet.

    If a required query to another account fails, all responses of that account are discarded: an incomplete set would
    make objects look missing. `home` is the id of the caller's own account, which a query names with an empty
    `account`. `requested` has every object that some round needed.
    """

    def __init__(self, connection: Connection, caller: Caller, shared_answers: SharedAnswers) -> None:
        self.requested: set[NeededObject] = set()
        self.home = caller.account
        self._asked: dict[str, set[NeededObject]] = {}
        """What each account was asked for."""
        self._failures: dict[str, str] = {}
        """Why other accounts could not be read."""
        self._account = connection.account
        self._clock = connection.clock
        self._reader = connection.use(AwsNetwork)
        self._deadline = self._clock.monotonic() + _SHARE_OF_TIME_LIMIT * seconds_left()
        self._shared_answers = shared_answers
        self._answers: dict[NetworkQuery, NetworkAnswer | NetworkFailure] = {}
        self.responses: dict[NetworkQuery, NetworkAnswer | NetworkFailure] = {}
        """The response to every query, also to those that are not part of the snapshot."""

    def fully_requested_objects(self, choose_accounts: ChooseAccounts) -> set[NeededObject]:
        """Return the objects that were requested from every account that is now known to see them.

        A later round can reveal the owner of an object. The object is then left out here, so that it is requested again
        from that account.
        """
        return {
            needed_object
            for needed_object in self.requested
            if all(needed_object in self._asked.get(account, ()) for account in choose_accounts(needed_object))
        }

    def ask(
        self,
        needed: set[NeededObject],
        choose_accounts: ChooseAccounts | None = None,
        searches: Collection[NetworkQuery] = (),
    ) -> None:
        """Send the queries of one round to all accounts in parallel, and store the responses.

        A query that fails or times out is stored as a `NetworkFailure`.

        Args:
            needed: All objects that this round needs, including those of earlier rounds.
            choose_accounts: Selects the accounts to query for each object. None queries only the caller's account.
            searches: Further queries, whose responses stay out of the snapshot.
        """
        new_by_account: dict[str, set[NeededObject]] = {}
        for needed_object in needed:
            accounts = choose_accounts(needed_object) if choose_accounts else (self.home,)
            for account in accounts:
                if needed_object not in self._asked.setdefault(account, set()):
                    new_by_account.setdefault(account, set()).add(needed_object)
        queries: list[NetworkQuery] = []
        for account, new_objects in sorted(new_by_account.items()):
            self._asked[account] |= new_objects
            queries += _build_queries(new_objects, needed, "" if account == self.home else account)
        self.requested |= needed
        self.responses |= {query: self._shared_answers[query] for query in queries if query in self._shared_answers}
        open_queries = [query for query in dict.fromkeys((*queries, *searches)) if query not in self.responses]
        for query, outcome in fan_out(open_queries, self._read, clock=self._clock, deadline=self._deadline):
            if isinstance(outcome, Failed):
                action = ACTIONS.get(query.kind, query.kind)
                self.responses[query] = NetworkFailure(action=action, why=str(outcome.error), denied=False)
            else:
                self.responses[query] = outcome.value
        self._answers.update({query: self.responses[query] for query in queries})
        self._drop_failed_accounts()
        self._shared_answers.update(self._answered_queries())

    def take_early_answers(self, objects: set[NeededObject]) -> None:
        """Load these objects if `ask_ahead` has already requested all of them, which saves a round."""
        if all(map(self._account.has_asked, _build_queries(objects, objects, ""))):
            self.ask(objects)

    def _read(self, query: NetworkQuery) -> NetworkAnswer | NetworkFailure:
        """Run one query, or take its result from the request that `ask_ahead` started.

        Such requests are kept in the cache of `connection.account`. `has_asked` says whether that cache has the query,
        finished or not, and `read_once` waits for its result. Other queries bypass that cache.
        """
        if self._account.has_asked(query):
            return self._account.read_once(query, partial(self._reader.read, query))
        return self._reader.read(query)

    def _drop_failed_accounts(self) -> None:
        """Discard all responses of each other account in which a required query failed, and record why."""
        for query, answer in self._answers.items():
            if query.account and isinstance(answer, NetworkFailure) and query.kind not in _OPTIONAL:
                self._failures.setdefault(query.account, answer.why)
        self._answers = {
            query: answer for query, answer in self._answers.items() if query.account not in self._failures
        }

    def rows(self, kind: NetworkKind) -> Iterator[tuple[str, JsonObject]]:
        """Return the rows of a kind, each with its region."""
        return (
            (query.region, row)
            for query, answer in self._answered_queries()
            if query.kind is kind
            for row in answer.rows
        )

    def times(self) -> list[datetime]:
        """Return the times of the answers, oldest first."""
        return sorted(answer.fetched_at for _, answer in self._answered_queries())

    def holes(self) -> Iterator[MissingData]:
        """Yield a `MissingData` for each query that failed."""
        for query, answer in self._answers.items():
            if isinstance(answer, NetworkFailure):
                yield MissingData(
                    kind=query.kind,
                    region=query.region,
                    values=query.values,
                    action=answer.action,
                    why=answer.why,
                    denied=answer.denied,
                )

    def sections(self) -> dict[str, object]:
        """Return the snapshot so far, by resource kind; a section is null if nothing was requested or a query failed.

        Most sections are lists of AWS's rows. The rows of a kind in `READ_ONE_BY_ONE`, such as the entries of a prefix
        list, do not name what they belong to, so that section maps each queried id to its rows.

        If other accounts were queried, a further section lists their ids under `read`, and maps those that failed to
        the reason under `failed`.
        """
        sections = {str(kind): self._section(kind) for kind in NetworkKind}
        other_accounts = sorted({query.account for query, _ in self._answered_queries() if query.account})
        if other_accounts or self._failures:
            sections[ACCESS_SECTION] = {"read": other_accounts, "failed": dict(self._failures)}
        return sections

    def _section(self, kind: NetworkKind) -> object:
        if kind in READ_ONE_BY_ONE:
            return self._rows_by_id(kind)
        return self._joined_rows(kind)

    def _joined_rows(self, kind: NetworkKind) -> list[JsonObject] | None:
        """Return the distinct rows of a resource kind, or None if it was not queried or a query failed."""
        answers = [answer for query, answer in self._answers.items() if query.kind is kind]
        if kind is NetworkKind.CLIENT_VPNS:  # one account's denial must not hide the endpoints of another
            answers = [answer for answer in answers if isinstance(answer, NetworkAnswer)]
        if not answers or any(isinstance(answer, NetworkFailure) for answer in answers):
            return None
        rows: list[JsonObject] = []
        for region, row in self.rows(kind):
            if kind in _NEED_REGION:
                row = {**row, "_region": region}
            if row not in rows:
                rows.append(row)
        return rows

    def _rows_by_id(self, kind: NetworkKind) -> Mapping[str, object] | None:
        """Return the rows by queried id, with None for a failed query; None if the kind was not queried."""
        rows_by_id: dict[str, object] = {}
        for query, answer in self._answers.items():
            if query.kind is not kind:
                continue
            object_id = query.values[0]
            if isinstance(answer, NetworkFailure):
                rows_by_id[object_id] = None
            else:
                rows_by_id[object_id] = _relevant_values(kind, answer.rows)
        return rows_by_id or None

    def _answered_queries(self) -> Iterator[tuple[NetworkQuery, NetworkAnswer]]:
        return ((query, answer) for query, answer in self._answers.items() if isinstance(answer, NetworkAnswer))


def ask_ahead(connection: Connection, objects: set[NeededObject]) -> None:
    """Start to read objects of the context's account in the background, for a snapshot collected later.

    The responses are cached, so this is only for a command that reads the network once.
    """
    for query in _build_queries(objects, objects, ""):
        connection.account.prefetch(query, partial(connection.use(AwsNetwork).read, query))


def _build_queries(new_objects: set[NeededObject], needed: set[NeededObject], account: str) -> Iterator[NetworkQuery]:
    """Yield as few queries as possible for the objects that an account was not asked for yet.

    `BETWEEN_VPCS` finds only the peerings that have both ends among the given VPCs, so its query repeats the VPCs of
    earlier rounds.

    Args:
        needed: All objects of this round, including those that were requested earlier.
        account: The id of the account to query; empty for the caller's own.
    """
    # Objects that differ only in their last element, the filter value, share a query.
    for (kind, region, select_by), group in groupby(sorted(new_objects), key=lambda needed_object: needed_object[:3]):
        values = tuple(value for *_, value in group if value)
        if select_by is SelectBy.BETWEEN_VPCS:  # a new VPC may be connected to one of an earlier query
            values = tuple(sorted(value for *selection, value in needed if selection == [kind, region, select_by]))
        if kind in READ_ONE_BY_ONE:
            for value in values:
                yield NetworkQuery(kind=kind, region=region, select_by=select_by, values=(value,), account=account)
        else:
            yield NetworkQuery(kind=kind, region=region, select_by=select_by, values=values, account=account)


def _relevant_values(kind: NetworkKind, rows: tuple[JsonObject, ...]) -> list[JsonObject] | list[str]:
    """Return the rows for one id; of prefix lists and propagations, only the value that matters."""
    if kind is NetworkKind.PREFIX_LISTS:
        return [text(row, "Cidr") for row in rows]
    if kind is NetworkKind.TRANSIT_PROPAGATIONS:
        return [text(row, "TransitGatewayAttachmentId") for row in rows if text(row, "State") == "enabled"]
    return [*rows]
