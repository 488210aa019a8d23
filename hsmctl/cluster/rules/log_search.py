"""Builds CloudWatch Logs filter patterns, so that a large audit log need not be fetched whole.

Callers of `AuditLogs` pass a `LogSearch` for the entries that they need, such as those about certain keys or users
(user guide, filter pattern syntax). A term matches anywhere in an event, so a search can return more than was meant,
but never less.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import batched

from hsmctl.cluster.rules.audit_log import LOGIN

_MOST_ALTERNATIVES = 28
"""So many user names of 31 characters fit into a pattern, which may have 1,024 characters."""
_SHORTEST_BARE_HANDLE = 100_000
"""The smallest key handle that is searched for by its digits alone. The digits of a smaller one occur in too many
timestamps, so the colon before it is included."""
_SUCCESS = "Return: SUCCESS"


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSearch:
    """Selects the events that contain all, none or any of some terms.

    CloudWatch Logs ignores `any_of` if it is combined with `all_of` or `none_of`.
    """

    all_of: tuple[str, ...] = ()
    none_of: tuple[str, ...] = ()
    any_of: tuple[str, ...] = ()

    @property
    def pattern(self) -> str:
        """Return the filter pattern; it is empty for all events."""
        groups = (("", self.all_of), ("-", self.none_of), ("?", self.any_of))
        return " ".join(sign + _quote(term) for sign, terms in groups for term in terms)


EVERYTHING = LogSearch()
FAILURES = LogSearch(none_of=(_SUCCESS,))
FAILED_LOGINS = LogSearch(all_of=(LOGIN,), none_of=(_SUCCESS,))


def key_and_user_searches(handles: Iterable[int] = (), users: Iterable[str] = ()) -> tuple[LogSearch, ...]:
    """Return the searches for the entries about these key handles and user names.

    Keys and users get separate searches, so that a busy user's logins cannot crowd out a key's entries.
    """
    handle_terms = {str(handle) if handle >= _SHORTEST_BARE_HANDLE else f": {handle}" for handle in handles if handle}
    return (*_any_of_searches(sorted(handle_terms)), *_any_of_searches(sorted({*users} - {""})))


def _any_of_searches(terms: list[str]) -> Iterator[LogSearch]:
    for alternatives in batched(terms, _MOST_ALTERNATIVES):
        yield LogSearch(any_of=alternatives)


def _quote(term: str) -> str:
    return '"' + term.replace('"', "") + '"'
