"""The stored form of a new password that may not have reached every HSM.

No listing shows a password, so no check closes this problem. Its subject is stored with the topic POLICIES.
"""

from datetime import datetime

from hsmctl.state.rules.observation import Observation, Scope, StoredFinding, Subject, Topic

PARTIAL_PASSWORD = "partial password"  # noqa: S105 - the cause of a finding


def password_observation(user: str, doubtful_hsms: tuple[str, ...], now: datetime) -> Observation:
    """Return the observation that one of these HSMs may have a user's old password; without HSMs, that none has."""
    subject = Subject(Topic.POLICIES, f"password of {user}")
    finding = StoredFinding(
        subject=subject,
        problem_id=" ".join(subject),
        says=f"an HSM may still have the old password of {user}, and can then lock that user",
        name=user,
        cause=PARTIAL_PASSWORD,
        hsms=doubtful_hsms,
        needs_sighting=False,
    )
    return Observation(at=now, scope=Scope(subjects=frozenset({subject})), findings=(finding,) if doubtful_hsms else ())
