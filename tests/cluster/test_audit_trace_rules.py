"""An audit log shows that its HSM missed a change only if the HSM was there and the log has no gap."""

from datetime import UTC, datetime, timedelta

import pytest

from hsmctl.cluster.rules.audit_log import AuditEntry, find_missed_changes

NOW = datetime(2026, 11, 23, 2, 10, tzinfo=UTC)


def entry(minute: float, sequence: int, opcode: str = "CN_LOGIN", user: str = "admin", code: int = 0) -> AuditEntry:
    at = NOW + timedelta(minutes=minute)
    return AuditEntry(at=at, sequence=sequence, opcode=opcode, code=code, response="", user=user)


MADE = entry(5, 1, "CN_CREATE_USER", "alice")
BEGUN = [entry(0, 0)]


def test_the_hsm_that_did_not_log_a_change_is_named() -> None:
    (found,) = find_missed_changes({"hsm-a": [*BEGUN, MADE], "hsm-b": [*BEGUN, MADE], "hsm-c": [*BEGUN, entry(9, 1)]})
    assert (found.hsm_id, found.at, found.others) == ("hsm-c", MADE.at, 2)
    assert (found.what, found.user) == ("crypto user created", "alice")


@pytest.mark.parametrize(
    "other",
    [
        [],  # no log entries: unknown whether it was there
        [entry(6, 0)],  # added later
        [*BEGUN, entry(9, 7)],  # its log has a gap
        [*BEGUN, entry(5.2, 1, "CN_CREATE_USER", "alice")],  # has the entry, a little later
    ],
)
def test_an_hsm_is_not_named_without_proof(other: list[AuditEntry]) -> None:
    assert find_missed_changes({"hsm-a": [*BEGUN, MADE], "hsm-b": other}) == ()


def test_refused_commands_and_other_entries_are_not_missed_changes() -> None:
    refused = entry(5, 1, "CN_CREATE_USER", "alice", code=163)
    assert (
        find_missed_changes(
            {"hsm-a": [*BEGUN, refused, entry(6, 2, "CN_LOGIN", "bob")], "hsm-b": [*BEGUN, entry(9, 1)]}
        )
        == ()
    )
