"""`sync canary`: create a test key and measure how fast it reaches every HSM."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import click

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings_hints import toml_hint
from hsmctl.base.text_format import counted
from hsmctl.cli.parameters import CLUSTER_NAME, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, Check, Level, Page, View
from hsmctl.sync.canary import MAX_KEYS, Canaries, Canary, CanaryRun


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncCanary:
    """The result of a run."""

    says: str
    exit: int
    canaries: tuple[Canary, ...]
    cleared: tuple[str, ...]
    """Test keys of earlier runs that were destroyed now."""
    left: tuple[str, ...]
    """Test keys that could not be destroyed; the next run tries again."""


@verb("canary", "hsmctl --lab sync canary", "hsmctl --lab sync canary --count 3 -o nagios", checks=True, rare=True)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--count", type=click.IntRange(1, MAX_KEYS), default=1, show_default=True, help="Number of test keys.")
@timeout_option("30s", "Time limit for each key; destroying it has 30s more.")
@click.option("--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged).")
def canary_sync(session: Session, cluster: str | None, count: int, deadline: float, break_glass: str) -> int:
    """Test replication: create a key, wait until every HSM has it, and delete it.

    Outside the lab this needs `canary = true` in the context and a crypto user without other keys. PKCS#11 shows a
    cluster as one token, so cloudhsm-cli on a client host is asked whether every HSM has the key; without a client
    host that is not checked. If a run is interrupted, the next run destroys its keys.
    """
    connection = session.connection
    connection.break_glass = break_glass
    connection.check_may_write()
    if connection.context.kind is not ContextKind.LAB and not connection.context.canary:
        raise Denied("sync canary", "the context does not allow test keys", toml_hint("allow them", "canary"))
    session.check_account(cluster)
    replicas = session.replicas(cluster)
    own = [replica for replica in replicas if replica.cluster_id == cluster] or replicas
    found = connection.use(Canaries).run(own, count=count, seconds=deadline)
    answer = _document(found)
    return session.show(CANARY, answer, code=answer.exit)


def _document(found: CanaryRun) -> SyncCanary:
    slow = [canary for canary in found.canaries if canary.late]
    unknown = [each.coverage for each in found.canaries if each.coverage and each.coverage.everywhere is None]
    failed = found.left or any(coverage.asked for coverage in unknown)
    code = ExitCode.NO if slow else ExitCode.PARTIAL if failed else ExitCode.OK
    says = [f"{counted(len(found.canaries), 'test key')} created"]
    if slow:
        says.append(f"{len(slow)} did not reach every HSM in time")
    elif unknown:
        says.append(unknown[0].says)
    else:
        says.append(f"on every {'ACTIVE ' if found.joining else ''}HSM within {_slowest(found):.1f} s")
    says += [f"{len(found.left)} not destroyed"] if found.left else []
    return SyncCanary(
        says="; ".join(says),
        exit=code,
        canaries=found.canaries,
        cleared=found.cleared,
        left=found.left,
    )


def _slowest(found: CanaryRun) -> float:
    return max((canary.seconds or 0.0 for canary in found.canaries), default=0.0)


def _lines(found: SyncCanary, page: Page) -> Iterator[str]:
    reported = [canary.coverage for canary in found.canaries if canary.coverage]
    if any(coverage.everywhere is None for coverage in reported) and found.exit != ExitCode.NO:
        mark = Mark.UNPROVEN
    else:
        mark = Mark.BAD if found.exit else Mark.REPORTED if reported else Mark.PROVED
    yield f"{mark.glyph} {found.says}"
    yield from dict.fromkeys(f"  {coverage.fix}" for coverage in reported if coverage.fix)
    yield from (f"  destroyed {label} left by an earlier run" for label in found.cleared)
    yield from (
        f"{Mark.ATTENTION.glyph} {label} could not be destroyed; the next run will retry" for label in found.left
    )
    columns: tuple[Column[Canary], ...] = (
        Column(title="KEY", cell=lambda row: row.label),
        Column(title="CREATED ON", cell=lambda row: row.made_on),
        Column(
            title="ON EVERY HSM AFTER",
            cell=lambda row: "–" if row.seconds is None else f"{row.seconds:.1f} s",
            right=True,
        ),
        Column(title="MISSING ON", cell=lambda row: ", ".join(row.missing_on), shrinks=True),
    )
    yield ""
    yield from table(columns, found.canaries, wide=page.wide, width=page.width)


def _check(found: SyncCanary) -> Check:
    level = {ExitCode.OK: Level.OK, ExitCode.NO: Level.CRITICAL}.get(ExitCode(found.exit), Level.WARNING)
    figures = {"canaries": len(found.canaries), "left": len(found.left)}
    cases = [
        Case(
            labels={"canary": str(number), "made_on": row.made_on},
            level=Level.CRITICAL if row.late else level if row.seconds is None else Level.OK,
            says=row.coverage.says if row.coverage else ", ".join(row.missing_on),
            seconds={} if row.seconds is None else {"everywhere": row.seconds},
        )
        for number, row in enumerate(found.canaries, 1)
    ]
    return Check(level=level, says=found.says, figures=figures, cases=cases)


CANARY: View[SyncCanary] = View(
    schema="sync.canary@1",
    document=SyncCanary,
    lines=_lines,
    names=lambda found: [row.label for row in found.canaries],
    items=lambda found: found.canaries,
    check=_check,
)

verbs = (canary_sync,)
