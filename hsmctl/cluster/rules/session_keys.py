"""Tells session keys from token keys in an HSM's audit log.

A session key exists on one HSM only, so callers must not mistake its entries for those of a key that the other HSMs
lack. The entry that creates a key does not say which kind it is, so this module looks at what follows (user guide,
audit log reference and interpreting audit logs).

A token key is copied to the other HSMs, and its deletion is logged as a tombstone. A session key is never copied. It is
either destroyed, or ends with its session without an entry of its own.
"""

from collections import defaultdict
from collections.abc import Iterable

from hsmctl.cluster.rules.audit_actors import application_id
from hsmctl.cluster.rules.audit_log import COPIES, CREATES, DESTROY_SESSION_KEY, SUCCESS, TOMBSTONE, AuditEntry

_ENDS_SESSION = frozenset({"CN_CLOSE_SESSION", "CN_SESSION_CLOSE", "CN_APP_FINALIZE"})


def session_key_entries(entries: Iterable[AuditEntry], *, has_other_hsms: bool) -> set[AuditEntry]:
    """Return the entries of one HSM's log that are about session keys; doubtful ones are left out.

    The successful entries are replayed in order. A new key is undecided, and its entries are collected, until one of
    these happens. If it is copied to another HSM or gets a tombstone, it was a token key. It was a session key if it is
    destroyed as one, if the session that created it ends, or if its handle is given to a new key.

    A key that is still undecided at the end of the log counts as a session key if its handle was last used for one, or
    if its application (told by the upper bits of the session handle) has created session keys with the same opcode.

    Args:
        has_other_hsms: Whether the cluster has more HSMs. If not, no key is copied, so the end of a session says
            nothing about the keys that it created.
    """
    about_session_keys: set[AuditEntry] = set()
    # By key handle: the entry that created the key, followed by those that used it.
    undecided: dict[int, list[AuditEntry]] = {}
    handles_by_session: defaultdict[int, set[int]] = defaultdict(set)
    session_key_handles: set[int] = set()

    def end_as_session_key(handle: int) -> None:
        if handle in undecided:
            about_session_keys.update(undecided.pop(handle))
            session_key_handles.add(handle)

    for entry in sorted(entries, key=lambda logged: (logged.at, logged.sequence)):
        if entry.code != SUCCESS:
            continue
        if entry.opcode in _ENDS_SESSION and has_other_hsms:
            for handle in handles_by_session.pop(entry.session, ()):
                # The handle may belong to a newer key of another session by now.
                if handle in undecided and undecided[handle][0].session == entry.session:
                    end_as_session_key(handle)
        elif entry.opcode in CREATES:
            for handle in created_handles(entry):
                end_as_session_key(handle)  # a token key keeps its handle until its tombstone
                undecided[handle] = [entry]
                handles_by_session[entry.session].add(handle)
        elif entry.opcode == DESTROY_SESSION_KEY:
            about_session_keys.add(entry)
            for handle in entry.handles:
                end_as_session_key(handle)
        elif entry.opcode in COPIES or entry.opcode == TOMBSTONE:
            for handle in entry.handles:
                undecided.pop(handle, None)
                session_key_handles.discard(handle)
        elif entry.handles and entry.handles[0] in undecided:
            undecided[entry.handles[0]].append(entry)
    if has_other_hsms:  # keys whose sessions are still open
        session_key_creators = {(application_id(entry), entry.opcode) for entry in about_session_keys if entry.session}
        for handle, (creation, *uses) in undecided.items():
            if handle in session_key_handles or (application_id(creation), creation.opcode) in session_key_creators:
                about_session_keys.update((creation, *uses))
    return about_session_keys


def created_handles(creation: AuditEntry) -> tuple[int, ...]:
    """Return the handles of the new keys. A second handle of an unwrapped key is that of the wrapping key."""
    if creation.opcode == "CN_GENERATE_KEY_PAIR":
        return creation.handles
    return creation.handles[:1]
