"""The commands `posture snapshot` and `posture diff`, which save security settings and show what has changed since.

The baseline is the snapshot in the state folder, one for each context, that `posture diff` compares with by default.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from urllib.parse import quote

import click

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, ExitCode, UsageError, file_errors
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.json_encoding import json_text
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import FileKind, write_output
from hsmctl.base.private_files import is_present, write_private
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import age, pluralize
from hsmctl.cli.output import envelope
from hsmctl.cli.parameters import Completed, OutputPath
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import AnswerOrigin, Case, MonitoringResult, Page, View
from hsmctl.posture.authors import ChangeAuthors
from hsmctl.posture.commands.check import posture_checks, posture_timeout
from hsmctl.posture.io.snapshot_files import read_snapshot
from hsmctl.posture.posture import PostureOptions
from hsmctl.posture.rules.snapshot import PostureSnapshot
from hsmctl.posture.rules.snapshot_change import (
    SnapshotChange,
    compared_topics,
    describe_left_out,
    describe_unread,
    differences,
    values_text,
)
from hsmctl.posture.rules.snapshot_kinds import ObjectKind, SnapshotObject

_SNAPSHOT_FILE = FileKind(earlier=rb'\{\s*"schema": ?"hsmctl/posture\.snapshot@', failure=UsageError)
"""The kind of file that `--out` writes. It may replace only an earlier snapshot."""
_COUNTED_AS: Mapping[str, str] = {
    ObjectKind.APPROVALS: "quorum setting",
    ObjectKind.MTLS: "mTLS setting",
    ObjectKind.BACKUPS: "backup setting",
}
"""The nouns for the kinds whose names cannot be counted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureDiff:
    """The changes between two snapshots, worst first."""

    since: datetime
    until: datetime
    changes: tuple[SnapshotChange, ...]
    not_compared: tuple[str, ...]
    """A line for each kind of objects that either snapshot could not read."""
    unread: tuple[str, ...]
    """A line for each log that could not be read in the search for the authors of the changes."""
    compared: tuple[str, ...] = ()
    """What both snapshots have read without a gap."""
    left_out: tuple[str, ...] = ()
    """A sentence for each part that only one snapshot covers, such as the security group of an added client."""
    never_compared: tuple[str, ...] = ("keys", "stored certificates", "routes")
    """What no snapshot records."""


@verb(
    "snapshot",
    "hsmctl -c prod posture snapshot --baseline",
    "hsmctl -c prod posture snapshot --out monday.json",
)
@click.argument("clusters", type=Completed("cluster"), nargs=-1, metavar="[CLUSTER]...")
@click.option("--baseline", is_flag=True, help="Store it as the state that posture diff compares with.")
@click.option("--out", "file", metavar="FILE", type=OutputPath(_SNAPSHOT_FILE), help="Write it to this file.")
@posture_timeout
def snapshot(session: Session, clusters: tuple[str, ...], file: Path | None, *, baseline: bool) -> int:
    """Save the current security settings, to compare them later with `posture diff`.

    It has no secrets and no keys. Exit code 6: something could not be read.
    """
    current = posture_checks(session).snapshot(PostureOptions(ids=clusters))
    content = _encode_snapshot(session, current)
    if baseline:
        write_private(_baseline_path(session), content)
    if file is not None:
        write_output(file, _SNAPSHOT_FILE, content)
    return session.show(
        SNAPSHOT, current, region=current.region, code=ExitCode.PARTIAL if current.unread else ExitCode.OK
    )


@verb(
    "diff",
    "hsmctl -c prod posture diff",
    "hsmctl -c prod posture diff monday.json",
    "hsmctl posture diff monday.json friday.json -o json",
    checks=True,
)
@click.argument("old", required=False, metavar="[OLD]", type=click.Path(path_type=Path))
@click.argument("new", required=False, metavar="[NEW]", type=click.Path(path_type=Path))
@posture_timeout
def diff(session: Session, old: Path | None, new: Path | None) -> int:
    """Show what has changed since a snapshot, worst first, and who did it.

    OLD is a file of posture snapshot, by default the baseline; NEW is another one, by default the present state.

    Exit code 1: a change of severity medium or higher. 6: something could not be compared.
    """
    before = read_snapshot(old or _stored_baseline(session))
    after = read_snapshot(new) if new else posture_checks(session).snapshot(PostureOptions())
    if (before.account, before.region) != (after.account, after.region):
        raise UsageError(
            "these snapshots",
            "they are from different accounts or regions",
            "compare two snapshots of the same account and region",
        )
    changes = differences(before, after)
    unread = tuple[str, ...]()
    if changes and new is None:
        changes, unread = session.connection.use(ChangeAuthors).find(changes, before, after)
    shown = PostureDiff(
        since=before.at,
        until=after.at,
        changes=changes,
        not_compared=describe_unread(before, after),
        unread=unread,
        compared=compared_topics(before, after),
        left_out=tuple(describe_left_out(before, after)),
    )
    view = DIFF
    if not (before.cluster_ids or after.cluster_ids):
        view = DIFF.without_clusters(f"{after.region}, account {after.account}")
    if new is not None:
        warnings = tuple[str, ...]()
        if after.at < before.at:
            in_order = Command("posture diff", str(new), str(old), cluster=None)
            warnings = ("the first snapshot is the newer one, so every change is shown reversed; run " + in_order,)
        return session.show_local(view, shown, code=_exit_code(shown), warnings=warnings)
    return session.show(view, shown, region=after.region, code=_exit_code(shown))


def _encode_snapshot(session: Session, current: PostureSnapshot) -> bytes:
    """Return the snapshot as the command's JSON answer, whichever format is printed."""
    origin = AnswerOrigin(
        environment=session.connection.context.environment, account=current.account, region=current.region
    )
    document = envelope(SNAPSHOT, current, origin, current.at, ())
    return json_text(document).encode() + b"\n"


def _baseline_path(session: Session) -> Path:
    """Return the path of the context's baseline."""
    settings = session.connection.settings
    return settings.state_folder / "posture" / f"{quote(settings.context.name or 'default', safe='')}.json"


def _stored_baseline(session: Session) -> Path:
    """Return the path of the context's baseline. Raises Conflict if none is stored."""
    path = _baseline_path(session)
    with file_errors(path, "read"):
        exists = is_present(path)
    if not exists:
        why = "this context has no baseline"
        raise Conflict(
            "nothing to compare with",
            why,
            Command("posture snapshot", cluster=SAME_CLUSTER, options={"--baseline": True}) + ", or name a file",
        )
    return path


def _exit_code(shown: PostureDiff) -> ExitCode:
    if any(change.severity is not RuleSeverity.LOW for change in shown.changes):
        return ExitCode.NO
    return ExitCode.PARTIAL if shown.not_compared else ExitCode.OK


def _snapshot_lines(shown: PostureSnapshot, page: Page) -> Iterator[str]:
    if page.wide:
        columns: tuple[Column[SnapshotObject], ...] = (
            Column(title="KIND", cell=lambda item: item.kind),
            Column(title="NAME", cell=lambda item: item.name),
            Column(title="VALUES", cell=values_text),
        )
        yield from table(columns, shown.objects, wide=True, width=page.width)
    else:
        counts = Counter(item.kind for item in shown.objects)
        yield ", ".join(pluralize(number, _COUNTED_AS.get(kind, kind)) for kind, number in counts.items())
    for unread in shown.unread:
        yield f"{Mark.UNREADABLE.glyph} could not read {unread.kind} of {unread.scope}: {unread.why}"


def _diff_lines(shown: PostureDiff, page: Page) -> Iterator[str]:
    what = pluralize(len(shown.changes), "change") if shown.changes else "nothing has changed in the settings"
    mark = Mark.UNREADABLE if shown.not_compared else Mark.REPORTED
    if shown.changes:
        mark = shown.changes[0].severity.mark
    yield f"{mark.glyph} {what} since {shown.since:%Y-%m-%d %H:%M} UTC ({age(shown.until, shown.since)})"
    if shown.changes:
        columns: tuple[Column[SnapshotChange], ...] = (
            Column(title="", cell=lambda change: change.severity.mark.glyph),
            Column(title="CHANGE", cell=lambda change: change.word),
            Column(title="WHAT", cell=lambda change: f"{change.kind} {change.name}"),
            Column(title="BY", cell=lambda change: change.who or "unknown"),
            Column(title="CLUSTER", cell=lambda change: change.scope, wide=True),
            Column(title="VALUES", cell=lambda change: change.says),
        )
        yield ""
        yield from table(columns, shown.changes, wide=page.wide, width=page.width)
    if shown.compared and (page.wide or not shown.changes):
        yield f"  Compared {', '.join(shown.compared)}."
    yield f"  Did not compare {', '.join(shown.never_compared)}."
    yield from (f"  {sentence}." for sentence in shown.left_out)
    for says in shown.not_compared:
        yield f"{Mark.UNREADABLE.glyph} not compared: {says}"
    if page.wide:
        yield from (f"could not read {Mark.UNREADABLE.glyph}: {says}" for says in shown.unread)


def _level(change: SnapshotChange) -> NagiosState:
    """Return the level of a change for monitoring. Even the mildest change is a warning."""
    return max(change.severity.level, NagiosState.WARNING)


def _diff_check(shown: PostureDiff) -> MonitoringResult:
    """Return the verdict for monitoring formats such as Nagios, with a case for each change."""
    levels = [_level(change) for change in shown.changes]
    level = max(levels, default=NagiosState.UNKNOWN if shown.not_compared else NagiosState.OK)
    says = "; ".join(f"{change.kind} {change.name} {change.word}" for change in shown.changes[:5])
    if not says:
        says = f"nothing has changed in {', '.join(shown.compared) or 'what could be read'}"
        says += f"; did not compare {', '.join(shown.never_compared)}"
    cases = [
        Case(
            labels={"kind": change.kind, "name": change.name, "scope": change.scope},
            level=_level(change),
            says=f"{change.word}: {change.says}",
        )
        for change in shown.changes
    ]
    return MonitoringResult(level=level, says=says, figures={"changes": len(shown.changes)}, cases=cases)


SNAPSHOT: View[PostureSnapshot] = View(
    schema="posture.snapshot@1",
    document=PostureSnapshot,
    lines=_snapshot_lines,
    names=lambda shown: [item.name for item in shown.objects],
    items=lambda shown: shown.objects,
)
DIFF: View[PostureDiff] = View(
    schema="posture.diff@1",
    document=PostureDiff,
    lines=_diff_lines,
    names=lambda shown: [change.name for change in shown.changes],
    items=lambda shown: shown.changes,
    check=_diff_check,
)
