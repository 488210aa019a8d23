"""The Sync tab: whether a key or user is missing on an HSM, the evidence for it, and the next steps.

It shows the last `SyncCheck`, and its table has one of three forms:

1. For a real cluster, `check.coverage` holds what cloudhsm-cli and CloudWatch report. Each row is a `Compared`: a
finding, a summary such as "all users", or one key that agrees.

2. If HSMs or tokens (`check.replicas`) were read one by one, `check.judgement` holds their comparison, whose bare
result is `check.report`; `check.through_host` says that a client host did the reading. The table is then the *key
matrix*, with a column for each replica. Each row is a `ComparedKey`, or `AgreeingKeys` for all keys that agree.

3. Before any check, the stored open problems are listed as `Compared` rows.

Keys that agree share one row, unless the user has *unfolded* them or is searching.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar

from textual import on
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Ok
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.home_paths import expand_home
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import age, join_first_names, pluralize
from hsmctl.screens.frame.ageing import HISTORY
from hsmctl.screens.frame.cluster_screen import ClusterOrTokenScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.fix import due_fix, fix_title
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import ArgumentKind, UiCommand, form_command, report_command, shows_cluster
from hsmctl.screens.state.commands.command_list import ALL_KEYS, CHECK, EVIDENCE, FILTER, FIX, HOLD, OPEN, RELEASE
from hsmctl.screens.state.commands.shared_forms import COMPARE
from hsmctl.screens.state.content.token_steps import token_steps
from hsmctl.screens.state.facts.check_summary import AgreeingKeys
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.session.context_session import ContextSession, ShownToken
from hsmctl.screens.state.verdicts.cluster_verdict import earlier_check_verdict, problem_verdict
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
)
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.views.sync import coverage as sync_coverage
from hsmctl.screens.views.sync import evidence as sync_evidence
from hsmctl.screens.views.sync import matrix as sync_matrix
from hsmctl.screens.views.sync.coverage import Compared
from hsmctl.screens.views.sync.last_repair import LastRepair
from hsmctl.screens.views.sync.per_hsm import MOST_IN_ONE_LIST, PerHsm
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.check_verdict import check_scope, check_verdict
from hsmctl.screens.widgets.column import wrap_spans
from hsmctl.screens.widgets.detail import Detail, note_lines
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, sign
from hsmctl.screens.widgets.legend import with_legend
from hsmctl.screens.widgets.panel import Area, Panel
from hsmctl.screens.widgets.repair_text import finished_repair_lines, repair_lines
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.tinted import TintedDetail
from hsmctl.screens.widgets.wrapped_table import WrappedTable
from hsmctl.state.rules.open_problems import ProblemStanding
from hsmctl.status.rules.problem import Cause, Problem
from hsmctl.sync.rules.advice.repair_checklist import Repair, checklist_of_steps
from hsmctl.sync.rules.checking.request import EACH_HSM, LAB_NODE
from hsmctl.sync.rules.checking.required_keys import NOT_LISTED
from hsmctl.sync.rules.evidence.cluster_evidence import Clue, EvidenceKind, NextStep, StepAction, SyncFinding
from hsmctl.sync.rules.replicas.compared_key import ERRORS, ComparedKey
from hsmctl.sync.rules.replicas.comparison_findings import row_finding

if TYPE_CHECKING:
    from hsmctl.cluster.rules.audit_log import AuditEntry
    from hsmctl.connection import Connection
    from hsmctl.sync.repairing.support_case import EvidenceFile
    from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport, HsmCounts
    from hsmctl.sync.rules.replicas.comparison import Report

type Row = Compared | sync_matrix.Line
_PAST_CHECKS = report_command("history", "list the checks of the last 7 days", "sync", "history", key="h")
_MATRIX = UiCommand(
    name="matrix",
    label="key matrix",
    help="read each HSM separately, and show which one has which key (experimental on AWS)",
    key="m",
    available=lambda screen: shows_cluster(screen) and CHECK.can_run_on(screen),
)
FORMS = (
    COMPARE,
    form_command("repair_key", "make a key's attributes or sharing equal on all HSMs", "sync", "repair")._replace(
        available=shows_cluster
    ),
    form_command(
        "canary", "create a key, wait until every HSM has it, and delete it", "sync", "canary", label="test replication"
    )._replace(available=shows_cluster),
    form_command("dismiss_problem", "close a stored problem with a reason", "sync", "dismiss")._replace(
        available=shows_cluster
    ),
)
REPORTS = (
    _PAST_CHECKS,
    report_command("summary", "show how often checks passed and how long problems lasted", "sync", "report"),
    report_command("holds", "list the clusters that are on hold", "sync", "hold", "list")._replace(
        available=shows_cluster
    ),
)
_CHECK_AGAIN = NextStep(
    StepAction.CHECK,
    "Check again",
    "A passed check clears the problem.",
    Command("sync check", cluster=SAME_CLUSTER),
    due=True,
)
_LIST_WIDTH = 44
"""The least width of the list beside many HSMs."""
_LEAST_HSM_LINES = 4
"""A heading, the worst HSM, a count of the others, and a legend."""
_BANNER_LINES_IN_REPAIR = 2
"""On a short screen, more would move the rows of a repair."""
_KEEP_COPIES_CAUTION = "Do not delete any copy of the key, and do not recreate it."


class SyncScreen(ClusterOrTokenScreen):
    """The last check of a cluster, or of the tokens of a context."""

    commands: ClassVar[tuple[UiCommand, ...]] = (
        *ClusterOrTokenScreen.commands,
        CHECK,
        _MATRIX,
        ALL_KEYS,
        HOLD,
        RELEASE,
        EVIDENCE,
        *FORMS,
        *REPORTS,
    )
    shows_repairs = True

    def __init__(self, session: ContextSession, subject: Cluster | ShownToken) -> None:
        self._unfolded = False
        self._searching = False
        self._row_at_check_start: tuple[Hashable] | None = None
        """While a check that the user asked for is running: the row that was selected then."""
        self._rows_made_from: tuple[object, ...] = ()
        """What the rows were made from."""
        self._counts: Sequence[HsmCounts] = ()
        self._heights_in_repair: dict[Size, int] = {}
        """The lines above a repair, by terminal size. One is for the HSM that will join, so that the steps stay put."""
        self._last_repair = LastRepair()
        self._logs: Mapping[str, Sequence[tuple[str, AuditEntry]]] = {}
        self._hsms = Detail()
        self._steps = TintedDetail(classes=HISTORY)
        self._past = Detail(classes=HISTORY)
        self._hsms_panel = Panel("Per HSM", self._hsms, id="counts")
        self._steps_panel = Panel("Next steps", self._steps, id="steps")
        self._top = Area(id="compared", classes="row")
        self.rows: WrappedTable[Any] = WrappedTable((), _identity, id="matrix")
        super().__init__(session, subject, self.rows)
        self.detail = TintedDetail(id="detail")
        self._evidence_panel = Panel("Evidence", self.detail, id="evidence")

    @property
    def check(self) -> SyncCheck:
        """Return the last check, without its results if the open problems are to be shown instead.

        `current` drops results that are outdated. They are also dropped while an HSM is being replaced, if the check
        read each HSM through a client host although the user did not ask for `--via each-hsm`. Such a check is a step
        of the repair, and its matrix would change the layout midway. Unfolding or searching the keys shows it anyway.
        """
        check = super().check.current
        if self.cluster and self.fleet.is_checked(self.cluster) and self.session.is_check_old(self.cluster):
            return check.without_results  # another command has checked since
        is_step = check.through_host and not (check.options and check.options.via == EACH_HSM)
        if is_step and self._is_repairing and not (self._unfolded or self._searching):
            return check.without_results
        return check

    @property
    def _is_repairing(self) -> bool:
        """Whether a problem of this tab has a repair that replaces an HSM."""
        return any(problem.remedy.repair and problem.remedy.repair.title for problem in self.subject_problems())

    @property
    def data_time(self) -> datetime | None:
        """Return when the last complete reading ended."""
        if self.cluster and not self.check.at:
            return self.fleet.checked_at(self.cluster) or super().check.at
        return super().check.at

    @property
    def is_outdated(self) -> bool:
        """Whether the check that the rows show is too old for a tick."""
        return bool(self.check.at) and self.session.is_check_old(self.cluster)

    @property
    def selected_id(self) -> str | None:
        """Return the name of the selected key or finding."""
        row: Row | None = self.rows.current
        if isinstance(row, Compared):
            if row.finding:
                return row.finding.name
            if row.reference:
                return row.name
            return None
        if isinstance(row, ComparedKey):
            return str(row.identity)
        return None

    @property
    def selected_fix(self) -> Fix:
        """Return the repair step that is due for the selected finding, or else for the worst one."""
        _, repair = self._caution_and_repair()
        return due_fix(repair) if repair else NO_FIX

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer."""
        fold_label = "fold keys" if self._unfolded else "all keys"
        matrix = _MATRIX._replace(label="read again") if self.check.replicas else _MATRIX
        commands = (CHECK, matrix, EVIDENCE, ALL_KEYS._replace(label=fold_label), FILTER, _PAST_CHECKS, COMPARE)
        if self.selected_fix.command:
            return FIX, OPEN, *commands
        return commands

    @property
    def is_reading_rows(self) -> bool:
        """Whether the first check is running, or is about to."""
        is_checking = any(worker.group == "check" and not worker.is_finished for worker in self.workers)
        return is_checking and super().check.ended is None

    @property
    def reloads_by_itself(self) -> bool:
        """Always False: a check logs in to the HSMs, so it is not repeated on a timer."""
        return False

    def body(self) -> ComposeResult:
        """Lay out the verdict, the comparison beside the counts, and the evidence beside the next steps."""
        yield self.verdict
        with self._top:
            yield from (self.list_panel, self._hsms_panel)
        with Area(id="explained", classes="row rest"):
            yield self._evidence_panel
            yield Area(self._steps_panel, Panel("Recent checks (UTC)", self._past, id="past"), id="side")

    def list_note(self, shown: int, total: int) -> str:
        """Name the source of the list, unless it is filtered."""
        check = self.check
        if shown < total:
            return super().list_note(shown, total)
        if self.cluster and not check.replicas:
            return "cloudhsm-cli" if check.coverage else "open problems"
        if check.through_host:
            return "each HSM through a client host (experimental)"
        if self.cluster and self.session.conveniences.hsms_are_tokens:
            return "read from each HSM, which only the lab allows"
        return "PKCS#11"

    def show(self) -> None:
        """Show the check, even while it is running. The rows are rebuilt only if their inputs have changed."""
        check = self.check
        self.verdict.draw(self._verdict)
        is_repair = self.has_class("-repair")
        counts = self._count_report()
        hsm_ids = [hsm.hsm_id for hsm in self.cluster.hsms] if self.cluster else []
        findings = check.coverage or check.judgement or self._stored_findings()
        row_inputs = (findings, counts, hsm_ids, check.waiting_for, check.running, is_repair)
        if row_inputs != self._rows_made_from:
            self._rows_made_from = row_inputs
            self._logs = sync_coverage.key_logs(check.coverage) if check.coverage else {}
            self._counts = [hsm for hsm in counts.hsms if hsm.hsm_id in hsm_ids] if counts else ()
            self._rebuild_table()
            if self.rows.is_selection_gone or (self._row_at_check_start and not check.running):
                self._select_result()
        counted_at = max((hsm.at for hsm in self._counts if hsm.at), default=None)
        note = ""
        if counted_at:
            note = f"CloudWatch, {counted_at:%H:%M} UTC"
        self._hsms_panel.note(note)
        self._past.draw(partial(sync_evidence.past_lines, check.past))
        self.detail.update()
        self._show_next_steps()

    def action_check(self, arguments: str = "") -> None:
        """Check now, and then show the result."""
        self._row_at_check_start = (self.rows.current_identity,)
        super().action_check(arguments)

    def action_matrix(self) -> None:
        """Check by reading each HSM separately: in the lab directly, and else through a client host."""
        self.action_check(f"--via {LAB_NODE if self.session.conveniences.hsms_are_tokens else EACH_HSM}")

    def _select_result(self) -> None:
        """Move the cursor to the first row, which has the worst finding, after a check.

        This happens if the selected row is gone. It also happens if the user has not moved the cursor since starting
        the check, and the first row has a finding while the selected one has none.
        """
        is_unmoved = self._row_at_check_start == (self.rows.current_identity,)
        self._row_at_check_start = None
        if self.rows.is_selection_gone or (is_unmoved and self._finding(first=True) and not self._finding()):
            self.rows.action_move(-len(self.rows.rows.items))

    @property
    def read_errors(self) -> Sequence[HsmctlError]:
        """Return why the last check failed."""
        return (self.check.error,) if self.check.error else ()

    def reload(self) -> None:
        """Check again if the last check failed, or if a change may have repaired the cluster.

        A refused password is never sent again. The lab (`free_reads`) is checked automatically after a change.
        """
        check = super().check
        if self.cluster is None:
            return
        may_be_repaired = check.at and (check.is_overtaken or self._finding(first=True)) and not check.login_refused
        if (check.error and check.may_be_repeated) or (may_be_repaired and not self.session.conveniences.free_reads):
            self.hsmctl_app.check(self.cluster)

    def form_values(self, form: Form) -> FieldValues | None:
        """Return a form's initial values: the cluster or token, and what the selected finding is about.

        The field `first` is the first side of a comparison. A key is named by its reference on the HSM if the finding
        has one, because labels need not be unique.
        """
        values = dict(self.cluster_values(form))
        own_name = self._cluster_id
        if self.token:
            own_name = self.token.name
        if form.field("first"):
            values["first"] = (own_name,)
        if form.field("scope") and self.cluster:
            values["scope"] = (self.cluster.cluster_id,)
        finding = self._finding_of(form)
        if finding and form.field("key"):
            values["key"] = (next(iter(finding.references), finding.name),)
        elif finding:
            values["name"] = (finding.name,)
        return values

    def form_subject(self, form: Form) -> Sequence[Spans]:
        """Name the key or user that the form is about."""
        if finding := self._finding_of(form):
            return [((f"  {finding.name}", TextRole.STRONG),)]
        return ()

    def _finding_of(self, form: Form) -> SyncFinding | None:
        """Return the selected finding, if the form can take it.

        A form with a field `key` takes a finding about a key. That of `sync dismiss` takes one about a key or a user.
        """
        finding = self._finding()
        dismisses = form.path == ("sync", "dismiss") and form.field("name")
        if finding and finding.kind is EvidenceKind.KEY and (dismisses or form.field("key")):
            return finding
        if finding and finding.kind is EvidenceKind.USER and dismisses:
            return finding
        return None

    async def action_filter(self) -> None:
        """Search all keys, including those that agree."""
        self._searching = True
        self.rows.expect_other_items()
        self._rebuild_table()
        await super().action_filter()

    def filter_rows(self, query: str) -> None:
        """Filter all keys. Without a query, keys that agree are combined again."""
        if self._searching != bool(query):
            self._searching = bool(query)
            self._rebuild_table()
        self.rows.filter_rows(query)

    def describe(self, width: int) -> Description | None:
        """Describe the selected row with all its evidence, its next steps, and each HSM."""
        row = self.rows.current
        check = self.check
        room = Size(width, 100)
        if row is None:
            return None
        if isinstance(row, Compared):
            evidence = self._coverage_lines(row, room)
            hsms = self._hsm_lines(room)
        else:
            evidence = []
            if self.selected_id:
                evidence = sync_matrix.key_holding_lines(row, check, width, whole=True)
            hsms = sync_matrix.replica_lines(check, self.known_problems, room)
        caution, repair = self._caution_and_repair()
        next_steps = repair_lines(repair, room, caution, in_full=True) if repair else []
        lines: list[Spans] = []
        for part in (evidence, next_steps, hsms):
            if lines and part:
                lines.append(())
            lines += part
        return self._title(), lines

    def action_open(self) -> None:
        """Show the keys that agree one by one if their common row is selected, or else the details of the row.

        That row is `AgreeingKeys` in the key matrix. Among `Compared` rows it is the passed row about keys that names
        no single key.
        """
        row = self.rows.current
        is_passed_key_row = isinstance(row, Compared) and row.kind is EvidenceKind.KEY and row.mark is Mark.REPORTED
        if isinstance(row, AgreeingKeys) or (is_passed_key_row and not self.selected_id):
            self.action_all()
        else:
            self.action_describe()

    def action_all(self) -> None:
        """Show all keys, or only those that differ."""
        self._unfolded = not self._unfolded
        self.rows.expect_other_items()
        self._rebuild_table()
        self.update_header()

    async def action_evidence(self, name: str = "") -> None:
        """Save the last check for AWS Support; without a file name, ask for one and suggest one."""
        check = super().check.current
        report: CoverageReport | Report | None = check.coverage
        if report is None and check.complete:
            report = check.report
        name = name.strip()
        if report is None or self.cluster is None:
            self.warn("There is no check to save yet. Press c to check.")
        elif not name:
            await self.prompt.open(f"evidence {self.arguments(ArgumentKind.BUNDLE)[0]}")
        else:
            try:
                written = await call(partial(_write_evidence_file, self.session.connection, name, self.cluster, report))
            except HsmctlError as error:
                self.warn(error_text(error))
            else:
                self.notify(f"Wrote {name}: {written.says}, names redacted", markup=False)

    def on_resize(self) -> None:
        """Fit the list to the new size."""
        self._rebuild_table()
        self.call_after_refresh(self._fit_top)  # the list's new width decides how its results wrap

    def _stored_findings(self) -> tuple[SyncFinding, ...]:
        """Return what earlier checks and the status found; it is shown until the cluster is checked here.

        If a stored problem's HSM has been removed since (`HSM_GONE`), its finding asks for a new check instead of
        showing the old evidence.
        """
        if self.check.replicas or self.cluster is None:
            return ()
        facts = self.fleet.facts(self.cluster)
        stored = facts.open_problems if facts else ()
        outdated_names = {problem.finding.name for problem in stored if problem.standing is ProblemStanding.HSM_GONE}
        findings = (problem.sync_finding for problem in self.cluster_problems() if problem.sync_finding)
        return tuple(_after_removal(finding) if finding.name in outdated_names else finding for finding in findings)

    def _rebuild_table(self) -> None:
        """Fill the table with the key matrix or the compared items, and set its height."""
        check = self.check
        unfolded = self._unfolded or self._searching
        size = self.app.size
        self.set_class(bool(check.replicas), "-matrix")
        title = "Key matrix" if check.replicas else "Compared"
        self.list_panel.entitle(title)
        empty_text = "Nothing yet"
        if check.judgement:
            empty_text = "No keys found"
        elif self.cluster and self.fleet.passed_at(self.cluster):
            empty_text = "Check again to see the details"
        self.rows.set_empty_text([((empty_text, TextRole.MUTED),)])
        if check.replicas:
            columns = sync_matrix.matrix_columns(check, size.width - 3)
            if self.has_class("-repair", "-short"):
                columns = tuple(column._replace(heading=column.heading[-1:]) for column in columns)
            self.rows.show(sync_matrix.matrix_rows(check, unfolded=unfolded), columns)
        else:
            if check.coverage:
                rows = tuple(sync_coverage.compared_rows(check.coverage, unfolded=unfolded))
            else:
                rows = tuple(map(sync_coverage.finding_row, self._stored_findings()))
            self.rows.show(rows, sync_coverage.COLUMNS)
        self._fit_top()

    def _fit_top(self) -> None:
        """Size the list and the HSMs beside it. The HSMs may take half of the screen, and so may unfolded keys."""
        size = self.app.size
        half_height = size.height // 2 - 4
        list_limit = size.height // 4 - 1
        if self._unfolded or self._searching or size.height >= 50 or self.rows.has_wrapped_rows:
            list_limit = half_height
        hsms_width = size.width * 11 // 20
        if len(self._counts) > MOST_IN_ONE_LIST:
            hsms_width = size.width - max(_LIST_WIDTH, size.width * 2 // 7)
        self._hsms_panel.styles.min_width = hsms_width  # a `width` would also hold while it is enlarged
        hsms_height = 0
        if not (self.has_class("-narrow") or self.check.replicas):
            hsms_height = len(self._hsm_lines(Size(hsms_width - 3, half_height)))
        if self.has_class("-repair"):
            if hsms_height > self._heights_in_repair.get(size, -1):
                self._heights_in_repair[size] = max(6, hsms_height + 1)
            height = self._heights_in_repair[size]
        else:
            height = max(2, hsms_height, min(self.rows.full_height, list_limit))
        self._top.styles.height = height + 2

    def _verdict(self, room: Size) -> list[Spans]:
        """Return the lines of the banner: a symbol, a word and a sentence, followed by notes."""
        check = self.check
        now = self.session.connection.clock.now()
        mark, word, sentence = check_verdict(check)
        nothing_checked = not (check.at or check.error or check.replicas)
        if nothing_checked and self.cluster is None and not check.running:
            return verdict_lines(mark, word, self._unchecked_tokens_text(), room.width)
        problems = self.subject_problems()
        if nothing_checked and problems:
            mark, word, sentence = problem_verdict(problems[0])
            if mark is Mark.BAD and not self._is_repairing:
                word = "unresolved"
        elif (
            nothing_checked and not check.running and self.cluster and (passed_at := self.fleet.passed_at(self.cluster))
        ):
            mark, word, sentence = earlier_check_verdict(passed_at)
            if self.fleet.is_checked(self.cluster):
                mark = NO_FINDING
                word = "passed"
        elif check.at and mark.tone is Tone.GOOD and self.is_outdated:
            mark, word, sentence = earlier_check_verdict(check.at)
        mark, word, sentence = self.banner_verdict((mark, word, sentence))
        if check.running:
            note = "checking…"
        elif check.at:
            note = f"checked {age(now, check.at)} ago"
        else:
            note = ""
        lines = verdict_lines(mark, word, self.runnable(sentence), room.width, note)
        if check.not_read:
            why = "Single HSMs were not read, so this is the whole cluster's evidence. " + error_text(check.not_read)
            lines += note_lines(sign(Mark.ATTENTION), self.runnable(why), room.width)
        hold = self.fleet.holds.get(self._cluster_id)
        if hold and not self.has_class("-repair"):  # a repair shows its hold as a step
            lines += note_lines(sign(Mark.ATTENTION), f"On hold by {hold.set_by}: {hold.reason}", room.width)
        elif self.cluster and (error := self.fleet.holds_error):
            lines += note_lines(sign(Mark.UNREADABLE), f"Cannot tell whether it is on hold: {error}", room.width)
        if scope := check_scope(check):
            if check.replicas and self.cluster and self.session.is_checked_by_coverage(self.cluster):
                scope += " c asks the whole cluster."
            scope_lines = list(wrap_spans((SPACE, (scope, TextRole.MUTED)), room.width))
            if not self.has_class("-repair", "-short") or len(lines) + len(scope_lines) <= _BANNER_LINES_IN_REPAIR:
                lines += scope_lines
        return lines

    def _unchecked_tokens_text(self) -> str:
        names = [token.name for token in self.session.tokens]
        if len(names) == 1:
            return f"The context has only the token {names[0]}, so there is nothing to compare"
        return f"Press c to check that {join_first_names(names, 4)} have the same keys"

    @property
    def _cluster_id(self) -> str:
        if self.cluster:
            return self.cluster.cluster_id
        return ""

    def _finding(self, *, first: bool = False) -> SyncFinding | None:
        """Return the finding of the selected row, or of the first one; None if that row shows nothing wrong.

        A row of the key matrix carries no finding, so one is made if the key is missing or differs on some replica
        (`ERRORS`).
        """
        if first:
            row = next(iter(self.rows.rows.items), None)
        else:
            row = self.rows.current
        report = self.check.report
        if isinstance(row, ComparedKey) and report and row.worst in ERRORS:
            return replace(row_finding(report, row), caution=_KEEP_COPIES_CAUTION)
        return row.finding if isinstance(row, Compared) else None

    def _caution_and_repair(self) -> tuple[str, Repair | None]:
        """Return a warning about what must not be done, and the repair for the "Next steps" pane.

        A finding about a connection that no root problem matches is only a symptom, so it gets the steps of the worst
        root problem.
        """
        problems = self.fleet.problems.get(self._cluster_id, ())
        check = self.check
        finding = self._finding() or self._finding(first=True)
        caution = finding.caution if finding else ""
        if self.cluster is None and check.judgement and check.judgement.different:
            row = self.rows.current
            if not isinstance(row, ComparedKey) or row.agrees:
                row = check.judgement.different[0]
            names = [reading.replica.name for reading in check.judgement.report.readings]
            return caution, checklist_of_steps(token_steps(row, names))
        for problem in problems:
            if problem.remedy.repair and problem.remedy.repair.title and problem.remedy.repair.is_running:
                return caution, problem.remedy.repair  # what a check finds during the step is temporary
        if finding:
            same_name = [problem for problem in problems if problem.remedy.repair and problem.about == finding.name]
            matching_problems = [
                problem for problem in same_name if problem.discriminator == finding.identity
            ] or same_name
            is_of_connection = finding.kind is EvidenceKind.CONNECTION and finding.cause != NOT_LISTED
            is_symptom = is_of_connection and all(problem.follows_from for problem in matching_problems)
            if is_symptom and (steps := _steps_of_worst(problems)):
                return caution, steps
            if matching_problems:
                return caution, matching_problems[0].remedy.repair
            if facts := self.fleet.facts(self.cluster):
                return caution, self._last_repair.of(finding, facts.situation)
            return caution, checklist_of_steps((_CHECK_AGAIN,))
        mark, _, _ = check_verdict(check)
        if check.ended and mark not in (Mark.REPORTED, Mark.PROVED):
            return "", _steps_of_worst(problems) or checklist_of_steps((_CHECK_AGAIN,))
        return "", next(
            (problem.remedy.repair for problem in problems if problem.sync_finding or problem.cause is Cause.HELD), None
        )

    def _title(self) -> str:
        row = self.rows.current
        if isinstance(row, ComparedKey):
            return sync_matrix.key_title(row)
        if isinstance(row, Compared):
            return f"Evidence for {row.name}"
        return "Evidence"

    @on(Table.Moved)
    def _show_next_steps(self) -> None:
        """Fill the "Next steps" pane with a repair or a finished repair.

        This also sets two CSS classes: `-quiet`, which hides the pane, if there is no repair to show, and `-repair` for
        a finished repair or one that replaces an HSM. `-repair` shrinks the table, so it is left off if the user wants
        to see the keys.
        """
        caution, repair = self._caution_and_repair()
        self._evidence_panel.entitle(self._title())
        finished = self.finished_repair
        if finished and all(problem.mark is Mark.PENDING for problem in self.subject_problems()):
            repair = None  # a key that AWS is still copying must not hide the finished repair
        self.set_class(not (repair or finished), "-quiet")
        wants_keys = self._unfolded or self._searching or (self.check.replicas and not self.check.through_host)
        self.set_class(bool(finished or (repair and repair.title)) and not wants_keys, "-repair")
        self._fit_top()
        self._hsms.draw(self._hsm_lines)
        if repair:
            self._steps_panel.entitle(repair.title or "Next steps")
            self._steps_panel.note(repair.progress)
            self._steps.draw(lambda room: self._with_hsms(repair_lines(repair, room, caution), room))
        elif finished:
            self._steps_panel.entitle(finished.title)
            self._steps_panel.note("")
            self._steps.draw(partial(finished_repair_lines, finished))

    def _with_hsms(self, steps: Sequence[Spans], room: Size) -> Sequence[Spans]:
        """Add the HSMs below a pane's lines, if there is room and the screen is too narrow for their own pane."""
        spare = room.height - len(steps)
        if not self.has_class("-narrow") or spare < _LEAST_HSM_LINES:
            return steps
        hsms = self._hsm_lines(Size(room.width, spare))
        gap = [()] if len(hsms) < spare else []
        return [*steps, *gap, *hsms]

    def _count_report(self) -> CoverageReport | None:
        """Return the report with CloudWatch's counts: that of the check, or else that of the status."""
        facts = self.fleet.facts(self.cluster)
        if self.check.coverage is None and facts and isinstance(facts.coverage, Ok):
            return facts.coverage.value
        return self.check.coverage

    def _hsm_lines(self, room: Size) -> Sequence[Spans]:
        report = self._count_report()
        if report is None:
            return ()
        findings = self.check.coverage.findings if self.check.coverage else self._stored_findings()
        return PerHsm(self._counts, findings, self._finding(), self.known_problems, report.evidence.at).lines(room)

    def _detail(self, room: Size) -> Sequence[Spans]:
        """Return the lines of the evidence pane for the selected row."""
        row = self.rows.current
        check = self.check
        if isinstance(row, Compared):
            lines = self._coverage_lines(row, room)
            return self._with_hsms(lines, room) if self.has_class("-quiet") else lines
        if isinstance(row, ComparedKey):
            lines = sync_matrix.key_holding_lines(row, check, room.width)
        elif report := check.report:
            parts = {"verified cryptographically": report.proved, "compared by metadata": report.unproven}
            how = ", ".join(f"{pluralize(count, 'key')} {words}" for words, count in parts.items() if count)
            if report.unreadable:
                lines = []
            else:
                lines = list(wrap_spans((SPACE, (how, TextRole.PLAIN)), room.width))
        else:
            return ()
        if lines:
            lines.append(())
        rest = Size(room.width, room.height - len(lines))
        if grid := sync_matrix.replica_grid(check, self.known_problems, rest):
            lines += grid
        elif not isinstance(row, ComparedKey) or rest.height > len(check.replicas):
            lines += sync_matrix.replica_lines(check, self.known_problems, rest)
        else:
            lines.pop()
        return with_legend(lines, room.width, room.height)

    def _coverage_lines(self, row: Compared, room: Size) -> list[Spans]:
        """Return the evidence for a `Compared` row.

        A finding gets its evidence and the audit log entries of its key. Any other row gets the sentences that support
        its result (`row_clues`), and the names of the items that were compared.
        """
        report = self.check.coverage
        if row.finding:
            lines = sync_evidence.finding_lines(row.finding, room)
            logged = self._logs.get(next(iter(row.finding.references), ""), ())
            return [*lines, *sync_coverage.log_lines(logged, room.height - len(lines))]
        if report is None:
            return []
        lines = sync_evidence.clue_lines(tuple(sync_coverage.row_clues(row, report.evidence)), row.mark, room.width)
        members = sync_coverage.row_members(row, report)
        return [*lines, *sync_evidence.name_lines("Compared", members, Size(room.width, room.height - len(lines)))]


def _steps_of_worst(problems: Sequence[Problem]) -> Repair | None:
    """Return the steps of the worst problem that has any and follows from no other."""
    for problem in problems:
        fix = problem.next_step
        if problem.remedy.repair and problem.follows_from is None:
            return problem.remedy.repair
        if fix and problem.follows_from is None:
            return checklist_of_steps(
                (NextStep(StepAction.REPAIR, fix_title(fix) or "Show the step", fix.says, fix.command, due=True),)
            )
    return None


def _after_removal(finding: SyncFinding) -> SyncFinding:
    """Return a finding without its evidence, which is about an HSM that has been removed since."""
    clue = Clue("A new check is needed", f"{finding.sentence}.", "")
    return replace(finding, cause="", says="not checked again", effect="", clues=(clue,))


def _identity(row: Row) -> Hashable:
    if isinstance(row, Compared):
        return row.identity
    return sync_matrix.row_identity(row)


def _write_evidence_file(
    connection: Connection, name: str, cluster: Cluster, report: Report | CoverageReport
) -> EvidenceFile:
    """Write the evidence for AWS Support, with names redacted. This blocks, so it is called on a thread."""
    from hsmctl.sync.repairing.support_case import HISTORY, EvidenceFacts, note_written, write

    now = connection.clock.now()
    context = connection.context
    facts = EvidenceFacts(
        at=now,
        environment=context.environment,
        region=cluster.region,
        clusters=(cluster,),
        history=connection.history.checks(None, now - HISTORY),
    )
    path = expand_home(name).absolute()
    written = write(path, report, facts, with_names=False)
    note_written(connection, facts, path)
    return written
