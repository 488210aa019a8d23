"""The values in which the lab's own context (`--lab`) differs from a context on AWS.

The lab answers at once and holds only sample keys, so it can poll faster and ask for less. Code reads these values from
`Context.conveniences` instead of asking whether it runs in the lab. An ordinary context gets `ORDINARY`, even if it
points to a lab with `emulator = true`.
"""

from dataclasses import dataclass
from datetime import timedelta

from hsmctl.base.time_limit import SILENCE_SECONDS


@dataclass(frozen=True, slots=True, kw_only=True)
class Conveniences:
    """Values of a context that no setting changes. The defaults are those for AWS."""

    poll_seconds: float = 15.0
    """The longest pause between two polls while waiting for a slow change."""
    request_grace_seconds: float = 360.0
    """How long after an unanswered request its effect can still appear in AWS's listing. AWS accepts a request until
    five minutes after it was signed, and the listing may lag one more minute."""
    first_answer_seconds: float = SILENCE_SECONDS
    """How long the first answer of the AWS endpoint may take without --timeout."""
    counts_span: timedelta = timedelta(hours=1)
    """The period over which the HSMs' key counts in CloudWatch are compared before an HSM is deleted."""
    late_counts: bool = True
    """Whether key counts reach CloudWatch minutes late. An idle lab measures them on request."""
    replication_grace: timedelta = timedelta(minutes=15)
    """How long a new key may take to reach every HSM."""
    free_reads: bool = False
    """Whether reading costs nothing, so that no answer is cached and the terminal UI reads often and by itself."""
    hsms_are_tokens: bool = False
    """Whether each HSM can be opened as a token of its own. Client SDK 5 shows a whole cluster as one token."""
    sample_keys: bool = False
    """Whether all keys are samples, so that test operations, canary keys and benchmarks need no permission."""
    own_secrets: bool = False
    """Whether the context has a CA of its own, and a place for the first admin's password."""
    one_machine: bool = False
    """Whether all client hosts are this machine, so that its web servers are listed only once."""
    joins_groups: bool = False
    """Whether the security group of a new cluster admits the client hosts from the start."""


ORDINARY = Conveniences()
LAB_CONVENIENCES = Conveniences(
    poll_seconds=0.05,
    request_grace_seconds=90.0,
    first_answer_seconds=8.0,
    counts_span=timedelta(seconds=150),  # the last value is enough, and that is up to two minutes old
    late_counts=False,
    replication_grace=timedelta(0),
    free_reads=True,
    hsms_are_tokens=True,
    sample_keys=True,
    own_secrets=True,
    one_machine=True,
    joins_groups=True,
)
