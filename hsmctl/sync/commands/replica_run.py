"""Run one check of replicas for the commands of `sync`. Finding the replicas counts towards the same time limit."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hsmctl.base.command import Command
from hsmctl.base.errors import UsageError
from hsmctl.base.fanout import within
from hsmctl.cli.session import Session
from hsmctl.connection import Connection
from hsmctl.sync.check_sources import compares_tokens
from hsmctl.sync.commands.replica_report import progress
from hsmctl.sync.replica_check import ReplicaChecks
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.time_limits import SHORTEST_SECONDS, comparison_seconds
from hsmctl.token.rules.replica import Reading, Replica


def checked(
    session: Session,
    cluster: str | None,
    names: Sequence[str],
    seconds: float | None,
    nonce: Callable[[], bytes | None] = lambda: None,
    spent: float = 0.0,
) -> Report:
    """Run a check. `spent` seconds of its time limit are already used; time at a password prompt does not count.

    Without `seconds` the limit depends on the number of replicas, and on whether keys are used.
    """
    connection = session.connection
    began = connection.clock.monotonic() - spent

    def find() -> tuple[Replica, ...]:
        session.check_account(cluster)
        if not (names or connection.context.conveniences.hsms_are_tokens) and compares_tokens(
            connection.context, cluster
        ):
            return connection.token_replicas()
        return session.replicas(cluster, names)

    replicas = within(find, "AWS", clock=connection.clock, deadline=began + (seconds or SHORTEST_SECONDS))
    random_number = nonce()
    limit = seconds or comparison_seconds(len(replicas), deep=random_number is not None)
    seconds_left = max(0.0, began + limit - connection.clock.monotonic())

    def show_progress(reading: Reading) -> None:
        if session.out.interactive:
            session.out.say(progress(reading))

    return connection.use(ReplicaChecks).check(
        replicas, seconds=seconds_left, nonce=random_number, on_reading=show_progress, every_hsm=not names
    )


def deep_nonce(connection: Connection, command: str, *, yes: bool) -> bytes:
    """The random number that the keys use in this run of a command with --deep.

    Raises:
        Denied: the context allows no key to be used.
        UsageError: --yes is missing outside the lab.
    """
    context = connection.context
    nonce = connection.use(ReplicaChecks).nonce()
    if not (yes or context.conveniences.sample_keys):
        patterns = ", ".join(context.deep_allow)
        raise UsageError(
            f"{command} --deep",
            f"it uses each key named {patterns} once on every HSM or token; HSMs log each use and may count it",
            Command(command, cluster=None, options={"--deep": True, "--yes": True}, repeats=True),
        )
    return nonce
