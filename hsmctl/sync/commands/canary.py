"""Defines `sync canary`, which creates a test key (a canary) and measures how fast it reaches every HSM."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import click

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.settings.hints import config_set
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import TimeLimit, apply_limit, current_limit, seconds_left
from hsmctl.cli.key_tokens import key_replicas
from hsmctl.cli.parameters import CLUSTER_NAME, crypto_user_option, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.sync.checking.canary import Canaries, CanaryRun
from hsmctl.sync.rules.replicas.key_presence import MAX_KEYS, Canary
from hsmctl.token.replicas import with_crypto_user
from hsmctl.token.rules.cloudhsm import is_cloudhsm
from hsmctl.token.rules.replica import Replica


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncCanary:
    """The JSON document of `sync canary`."""

    says: str
    """The result in one line."""
    exit: int
    canaries: tuple[Canary, ...]
    cleared: tuple[str, ...]
    """Test keys of earlier runs that were destroyed now."""
    left: tuple[str, ...]
    """Test keys that could not be destroyed; the next run tries again."""


@verb("canary", "hsmctl --lab sync canary", "hsmctl --lab sync canary --count 3 -o nagios", checks=True, rare=True)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--count", type=click.IntRange(1, MAX_KEYS), default=1, show_default=True, help="Number of test keys.")
@crypto_user_option
@timeout_option(says="Time limit for each key; it is destroyed even after that.")
@click.option("--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged).")
def canary_sync(session: Session, cluster: str | None, count: int, crypto_user: str, break_glass: str) -> int:
    """Test replication: create a key, wait until every HSM has it, and delete it.

    Outside the lab this needs `canary = true` in the context and a crypto user without other keys. PKCS#11 shows a
    cluster as one token, so cloudhsm-cli on a client host is asked whether every HSM has the key; without a client
    host that is not checked, and the exit code is 6. If a run is interrupted, the next run destroys its keys.
    """
    connection = session.connection
    connection.break_glass = break_glass
    connection.check_may_write()
    if not (connection.context.canary or connection.context.conveniences.sample_keys):
        raise Denied("sync canary", "the context does not allow test keys", config_set({"canary": "true"}))
    session.check_account(cluster)
    replicas = key_replicas(session, cluster, crypto_user)
    # Keep the named cluster's replicas. If none matches, all are tested.
    cluster_replicas = [replica for replica in replicas if replica.cluster_id == cluster] or replicas
    with apply_limit(TimeLimit(typed=current_limit().typed)):  # each key has the whole limit
        run = connection.use(Canaries).run(
            with_crypto_user(cluster_replicas, crypto_user), count=count, seconds=seconds_left()
        )
    answer = _document(run, cluster_replicas)
    return session.show(CANARY, answer, code=answer.exit)


def _document(run: CanaryRun, replicas: Sequence[Replica]) -> SyncCanary:
    """Summarize a run, and choose its exit code.

    The code is 1 (NO) if a key was `late`, which means that an HSM or token did not get it in time. Otherwise it is 6
    (PARTIAL) if a key could not be destroyed, or if nothing could tell whether every HSM has it (`everywhere` is None).

    HSMs that are still being created (`run.joining`) are not tested, so the sentence then speaks only of ACTIVE ones.
    """
    has_hsms = any(replica.cluster_id or is_cloudhsm(replica) for replica in replicas)
    late_canaries = [canary for canary in run.canaries if canary.late]
    unknown_coverages = [
        canary.coverage for canary in run.canaries if canary.coverage and canary.coverage.everywhere is None
    ]
    if late_canaries:
        code = ExitCode.NO
    elif run.left or unknown_coverages:
        code = ExitCode.PARTIAL
    else:
        code = ExitCode.OK
    phrases = [f"{pluralize(len(run.canaries), 'test key')} created"]
    if late_canaries:
        phrases.append(f"{len(late_canaries)} did not reach every {'HSM' if has_hsms else 'token'} in time")
    elif unknown_coverages:
        phrases.append(unknown_coverages[0].says)
    elif not has_hsms:
        names = ", ".join(replica.name for replica in replicas)
        phrases.append(f"listed by token {names} within {_longest_seconds(run):.1f} s; no cluster was tested")
    else:
        hsm_noun = "ACTIVE HSM" if run.joining else "HSM"
        phrases.append(f"on every {hsm_noun} within {_longest_seconds(run):.1f} s")
    if run.left:
        phrases.append(f"{len(run.left)} not destroyed")
    return SyncCanary(
        says="; ".join(phrases),
        exit=code,
        canaries=run.canaries,
        cleared=run.cleared,
        left=run.left,
    )


def _longest_seconds(run: CanaryRun) -> float:
    return max((canary.seconds or 0.0 for canary in run.canaries), default=0.0)


def _lines(answer: SyncCanary, page: Page) -> Iterator[str]:
    """Yield the result line, the next steps, and a table of the test keys.

    The line is marked as not checked if no key was late but the coverage of one is unknown, and as failed for any other
    exit code than 0. A success is REPORTED if it rests on cloudhsm-cli's answer, and PROVED if hsmctl saw the key on
    each replica itself.
    """
    coverages = [canary.coverage for canary in answer.canaries if canary.coverage]
    if any(coverage.everywhere is None for coverage in coverages) and answer.exit != ExitCode.NO:
        mark = Mark.UNPROVEN
    elif answer.exit:
        mark = Mark.BAD
    elif coverages:
        mark = Mark.REPORTED
    else:
        mark = Mark.PROVED
    yield f"{mark.glyph} {answer.says}"
    yield from dict.fromkeys(f"  {coverage.fix}" for coverage in coverages if coverage.fix)
    yield from (f"  destroyed {label} left by an earlier run" for label in answer.cleared)
    yield from (
        f"{Mark.ATTENTION.glyph} {label} could not be destroyed; the next run will retry" for label in answer.left
    )
    columns: tuple[Column[Canary], ...] = (
        Column(title="KEY", cell=lambda row: row.label),
        Column(title="CREATED ON", cell=lambda row: row.made_on),
        Column(title="SEEN AFTER", cell=_duration, right=True),
        Column(title="MISSING ON", cell=lambda row: ", ".join(row.missing_on), shrinks=True),
    )
    yield ""
    yield from table(columns, answer.canaries, wide=page.wide, width=page.width)


def _duration(canary: Canary) -> str:
    if canary.seconds is None:
        return "–"
    return f"{canary.seconds:.1f} s"


def _monitoring_check(answer: SyncCanary) -> MonitoringResult:
    """Return the result for a monitoring system, with one case for each test key."""
    level = {ExitCode.OK: NagiosState.OK, ExitCode.NO: NagiosState.CRITICAL}.get(
        ExitCode(answer.exit), NagiosState.WARNING
    )
    figures = {"canaries": len(answer.canaries), "left": len(answer.left)}
    cases = [_case(number, canary, level) for number, canary in enumerate(answer.canaries, 1)]
    return MonitoringResult(level=level, says=answer.says, figures=figures, cases=cases)


def _case(number: int, canary: Canary, run_level: NagiosState) -> Case:
    """Return the monitoring case of one test key. If its replication time is unknown, it gets the run's level."""
    level = run_level
    seconds = {}
    if canary.seconds is not None:
        level = NagiosState.OK
        seconds["everywhere"] = canary.seconds
    if canary.late:
        level = NagiosState.CRITICAL
    says = ", ".join(canary.missing_on)
    if canary.coverage:
        says = canary.coverage.says
    return Case(labels={"canary": str(number), "made_on": canary.made_on}, level=level, says=says, seconds=seconds)


CANARY: View[SyncCanary] = View(
    schema="sync.canary@1",
    document=SyncCanary,
    lines=_lines,
    names=lambda answer: [row.label for row in answer.canaries],
    items=lambda answer: answer.canaries,
    check=_monitoring_check,
)

verbs = (canary_sync,)
