"""Run one check for the commands of `sync`. Finding the replicas counts towards the same time limit."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hsmctl.base.fanout import within
from hsmctl.cli.session import Session
from hsmctl.sync.commands.check_document import progress
from hsmctl.sync.replica_check import ReplicaChecks
from hsmctl.sync.rules.comparison import Report
from hsmctl.token.rules.replica import Reading, Replica


def checked(
    session: Session,
    cluster: str | None,
    names: Sequence[str],
    seconds: float,
    nonce: Callable[[], bytes | None] = lambda: None,
    spent: float = 0.0,
) -> Report:
    """Run a check. `spent` seconds of its time limit are already used; time at a password prompt does not count."""
    connection = session.connection
    deadline = connection.clock.monotonic() + seconds - spent

    def find() -> tuple[Replica, ...]:
        session.check_account(cluster)
        return session.replicas(cluster, names)

    replicas = within(find, "AWS", clock=connection.clock, deadline=deadline)
    left = max(0.0, deadline - connection.clock.monotonic())

    def heard(reading: Reading) -> None:
        if session.out.interactive:
            session.out.say(progress(reading))

    return connection.use(ReplicaChecks).check(replicas, seconds=left, nonce=nonce(), heard=heard)
