"""One call to AWS, as CloudTrail has recorded it."""

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class CloudTrailEvent:
    """A CloudTrail event."""

    event_id: str
    at: datetime
    name: str
    """The operation."""
    service: str
    """cloudhsm, ec2, ..."""
    who: str
    """The caller's ARN, or its name if the record has no ARN."""
    by_service: bool = False
    """Whether it is an event of the service itself, which nobody called."""
    invoked_by: str = ""
    """The AWS service that made the call on its own."""
    address: str = ""
    agent: str = ""
    error: str = ""
    """Why it was refused."""
    read_only: bool = False
    mentions: frozenset[str] = frozenset()
    """The ids of resources in its record."""


UNKNOWN_ACTIVITY = "could not check whether someone else is changing this cluster"
