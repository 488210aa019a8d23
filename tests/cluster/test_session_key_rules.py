"""Which entries of an audit log are about session keys, and who sent a command."""

from datetime import timedelta

import pytest
from support.world import NOW

from hsmctl.cluster.rules.audit_actors import with_actors
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.session_keys import session_key_entries

MAKE = {"opcode": "CN_GENERATE_KEY", "handles": (7,)}
WRAP = {"opcode": "CN_WRAP_KEY", "handles": (7,)}
COPY = {"opcode": "CN_EXTRACT_MASKED_OBJECT_USER", "handles": (7,)}
DESTROY = {"opcode": "CN_DESTROY_OBJECT", "handles": (7,)}
DELETE = {"opcode": "CN_TOMBSTONE_OBJECT", "handles": (7,)}
CLOSE = {"opcode": "CN_CLOSE_SESSION"}
SESSION = 0x2014004
SIBLING = 0x2014005
ELSEWHERE = 0x7014006


def log(*steps):
    usual = {"code": 0, "response": "", "session": SESSION}
    return [
        AuditEntry(at=NOW + timedelta(seconds=number), sequence=number, **usual | step)
        for number, step in enumerate(steps)
    ]


def login(user, session, **more):
    return {"opcode": "CN_LOGIN", "user": user, "session": session, **more}


@pytest.mark.parametrize(
    ("steps", "has_other_hsms", "about_session_keys"),
    [
        ((MAKE,), True, []),
        ((MAKE, WRAP, DESTROY), False, [0, 1, 2]),
        ((MAKE, DESTROY | {"code": 198}), True, []),
        ((MAKE, CLOSE), True, [0]),
        ((MAKE, CLOSE), False, []),
        ((MAKE, CLOSE | {"session": SIBLING}), True, []),
        ((MAKE, COPY, WRAP, CLOSE), True, []),
        ((MAKE, DELETE, MAKE), True, []),
        ((MAKE, MAKE | {"session": ELSEWHERE}), True, [0, 1]),
        ((MAKE, CLOSE, MAKE | {"handles": (8,), "session": SIBLING}), True, [0, 2]),
        ((MAKE, CLOSE, MAKE | {"handles": (8,), "session": ELSEWHERE}), True, [0]),
        ((MAKE, MAKE), False, [0]),
        ((MAKE, MAKE, COPY), True, [0]),
        ((MAKE, DELETE, MAKE | {"session": SIBLING}, CLOSE), True, []),
    ],
)
def test_session_keys_are_told_from_token_keys(steps, has_other_hsms, about_session_keys):
    entries = session_key_entries(log(*steps), has_other_hsms=has_other_hsms)
    assert sorted(entry.sequence for entry in entries) == about_session_keys


@pytest.mark.parametrize(
    ("before", "actor", "is_inferred"),
    [
        ((login("ann", SESSION), login("bob", SIBLING)), "ann", False),
        ((login("ann", SESSION), login("bob", SESSION, code=163)), "ann", False),
        ((login("ann", SIBLING), login("bob", ELSEWHERE)), "ann", True),
        ((login("ann", SIBLING), login("bob", SIBLING + 1)), "", False),
        ((login("bob", ELSEWHERE),), "", False),
        ((login("bob", ELSEWHERE, actor_id="4"),), "bob", True),
        ((login("ann", SESSION), {"opcode": "CN_LOGOUT", "user": "ann", "session": SIBLING}), "", False),
        ((login("ann", SESSION), {"opcode": "CN_LOGOUT", "user": "bob", "session": SIBLING}), "ann", False),
        ((login("ann", SESSION), {"opcode": "CN_APP_FINALIZE"}), "", False),
    ],
)
def test_the_actor_is_the_user_who_was_logged_in(before, actor, is_inferred):
    *_, deletion = with_actors(log(*before, DELETE | {"actor_id": "4"}))
    assert deletion.actor == actor
    assert deletion.is_actor_inferred is is_inferred


def test_an_entry_without_a_session_has_no_actor():
    *_, deletion = with_actors(log(login("ann", 0), DELETE | {"session": 0}))
    assert not deletion.actor
