"""Works out which user sent each command in an HSM's audit log; that user is the entry's *actor*.

A command's entry usually names only a session handle, and an earlier login entry names the user of that session. The
reader of the audit logs calls `with_actors` to join the two, and `login_searches` if it must fetch the logins first.

In the user guide's samples, an application logs in with one session and works with others, whose handles differ only in
the lowest bits. AWS does not promise that, so a user who is known only from such a session is marked as inferred.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace

from hsmctl.cluster.rules.audit_log import LOGIN, SESSIONS, SUCCESS, AuditEntry
from hsmctl.cluster.rules.log_search import LogSearch

_SESSION_BITS = 12
_LOGS_OUT = frozenset({"CN_LOGOUT", "CN_APP_FINALIZE"})


def application_id(entry: AuditEntry) -> int:
    """Return the upper bits of the entry's session handle, which identify its application."""
    return entry.session >> _SESSION_BITS


def login_searches(entry: AuditEntry) -> tuple[LogSearch, LogSearch]:
    """Return the searches for the logins and logouts of the entry's application, and for those of its own session."""
    return (
        LogSearch(all_of=("User Name", hex(application_id(entry)))),
        LogSearch(all_of=("User Name", hex(entry.session))),
    )


def with_actors(entries: Iterable[AuditEntry]) -> Iterator[AuditEntry]:
    """Yield the entries of one HSM, oldest first, each with its actor if a login before it shows one.

    If the entry's own session has logged in, that user is the actor. Otherwise the actor is inferred: it is the only
    user who is logged in with the same application, or else the only user who has logged in with the entry's user
    number (`actor_id`). Entries that already have an actor, have no session handle, or only open or close a session or
    login are yielded unchanged.
    """
    logins: defaultdict[int, dict[int, str]] = defaultdict(dict)
    users_by_id: defaultdict[str, set[str]] = defaultdict(set)
    for entry in entries:
        users_by_session = logins[application_id(entry)]
        if entry.opcode == LOGIN and entry.code == SUCCESS:
            users_by_session[entry.session] = entry.user
            users_by_id[entry.actor_id].add(entry.user)
        elif entry.opcode in _LOGS_OUT:
            others = {session: user for session, user in users_by_session.items() if entry.user not in ("", user)}
            logins[application_id(entry)] = others
        if entry.actor or entry.opcode in SESSIONS or not entry.session:
            yield entry
        elif entry.session in users_by_session:
            yield replace(entry, actor=users_by_session[entry.session])
        else:
            candidates = set(users_by_session.values())
            if len(candidates) != 1 and entry.actor_id:
                candidates = users_by_id[entry.actor_id]
            yield _with_inferred_actor(entry, candidates)


def _with_inferred_actor(entry: AuditEntry, candidates: set[str]) -> AuditEntry:
    if len(candidates) != 1:
        return entry
    return replace(entry, actor=min(candidates), is_actor_inferred=True)
