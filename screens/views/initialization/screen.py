"""The wizard for a new cluster: the steps of `hsmctl cluster up` on the left, the selected one on the right.

It also finishes an existing cluster, all at once or one step at a time. The wizard changes nothing itself: it opens the
forms of the commands.
"""

import shlex
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from itertools import chain
from typing import ClassVar

from textual import work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import elapsed_text
from hsmctl.change.rules.outcome import ChangeState, change_state
from hsmctl.cluster.rules.initialization import InitializationStep
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.initialization.rules.up_steps import NOUN, UpAction
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.command_runner import HandedOver
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.plan_change import confirm_and_resume
from hsmctl.screens.frame.unavailable_command import why_unavailable
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand, form_command
from hsmctl.screens.state.commands.command_list import BACK, DESCRIBE, FIX, KEY, NEW, OPERATION, OVERVIEW
from hsmctl.screens.state.facts.cluster_progress import ClusterProgress, Stage, read_progress
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.settings.context_completion import is_incomplete
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.views.initialization.context_form import ask_for_context
from hsmctl.screens.views.initialization.steps import TEXTS, TO_DO, exposure_lines, step_lines, summary
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn, wrap_spans
from hsmctl.screens.widgets.detail import Detail, heading
from hsmctl.screens.widgets.facts import error_details
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, keycap, sign
from hsmctl.screens.widgets.panel import Area, Panel
from hsmctl.screens.widgets.step_list import StepList

UP = form_command(
    "up", "create a cluster that applications can use, or finish one", "cluster", "up", label="create or finish"
)
PROCEED = UiCommand(
    name="proceed", label="continue", help="plan all steps that are left, or resume them", key="ctrl+j", changes=True
)
BEGIN = NEW._replace(name="begin", help="begin another cluster", of_app=False)
_SINGLE_STEP_COMMANDS = (
    form_command("first_hsm", "create the first HSM", "hsm", "add"),
    form_command("csr", "save the CSR and certificates of the HSM", "cluster", "init", "csr", label="save CSR"),
    form_command(
        "verify",
        "verify the HSM's certificates against the root certificates",
        "cluster",
        "init",
        "verify",
        label="verify hardware",
    ),
    form_command("sign", "sign the CSR with your CA", "cluster", "init", "sign", label="sign CSR"),
    form_command(
        "submit",
        "initialize the cluster with the signed certificate",
        "cluster",
        "init",
        "submit",
        label="submit certificate",
    ),
    form_command("activate", "activate the cluster: set the first admin's password", "cluster", "activate"),
    form_command("configure", "tell a client host the HSM's address", "client", "configure", label="configure client"),
    form_command("install_ca", "install the cluster's CA certificate on a client host", "client", "install-ca"),
    form_command("run", "do all remaining steps up to initialization", "cluster", "init", "run", label="initialize"),
)


class InitializationScreen(BaseScreen):
    """Shows how far one cluster is from being usable, and offers the next step."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, PROCEED, BEGIN, UP, *_SINGLE_STEP_COMMANDS)
    shows_history = True
    reload_seconds = 30.0

    def __init__(self, session: ContextSession, cluster: Cluster | None) -> None:
        """Prepare the wizard for `cluster`. With None, it shows the last unfinished cluster or starts a new one."""
        self._requested_cluster = cluster
        self._last_progress: ClusterProgress | None = None
        self._error: HsmctlError | None = None
        self._clusters_and_runs: object = None
        """The clusters and changes at the time of the last reading."""
        self._hidden_operation_id = ""
        """The operation that is not shown, because the user wants another cluster."""
        self._warned_operation_id = ""
        self._stale = False
        self._earlier_runs = [run for run in session.fleet.runs if not run.running]
        """The changes that had ended when this screen was last opened."""
        columns = (
            TableColumn[Stage](heading=("STEP",), text=lambda stage: stage.title, width=18),
            TableColumn[Stage](heading=("RESULT",), text=lambda stage: summary(stage, self._progress), width=30),
        )
        self.steps = StepList(columns, self._step_list_lines)
        self._list_panel = Panel("Steps", self.steps, id="list")
        self._exposure = Detail(id="exposure", classes="-warn")
        self._next_keys = Detail(id="ways")
        super().__init__(session, self.steps)
        self._step_panel = Panel("", self.detail, self._exposure, self._next_keys, id="step")

    @property
    def cluster(self) -> Cluster | None:
        """Return the cluster, once it exists."""
        return self._progress.cluster or self._requested_cluster

    @property
    def crumbs(self) -> Sequence[tuple[str, UiCommand]]:
        """Return the header's breadcrumbs, with the cluster's name once it has one."""
        if self._requested_cluster:
            return (cluster_name(self._requested_cluster), OVERVIEW), *super().crumbs
        operation = self._progress.operation
        if operation:
            return ((f"New cluster: {operation.plan.confirmed_by}", self.opened_by),)
        return (("New cluster", self.opened_by),)

    @property
    def data_time(self) -> datetime | None:
        """Return when the progress was read."""
        return self._last_progress.at if self._last_progress else None

    @property
    def selected_id(self) -> str | None:
        """Return the text to copy: the fingerprint of the signed certificate or the CSR, else the cluster id."""
        stored = self._progress.initialization
        return stored.signed_sha256 or stored.csr_sha256 or stored.cluster_id or None

    @property
    def row_name(self) -> str | None:
        """Return the id of the cluster, once there is one."""
        return self._progress.initialization.cluster_id or None

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer."""
        if self._is_change_running:
            return OPERATION, DESCRIBE, BACK
        if self._progress.current:
            command = FIX if _can_resume(self._progress) else PROCEED
            return (command._replace(label=_proceed_label(self._progress)), DESCRIBE, BACK)
        return (OVERVIEW, KEY, BEGIN, DESCRIBE)

    def body(self) -> ComposeResult:
        """Lay out the verdict, the steps, and the selected step."""
        yield self.verdict
        yield Area(self._list_panel, self._step_panel, id="wizard")

    def on_mount(self) -> None:
        """Show the steps; their progress is being read."""
        super().on_mount()
        self._draw()

    def update_data(self, fleet: FleetState) -> None:
        """Read the progress again when a cluster or a running change has changed."""
        super().update_data(fleet)
        clusters_and_runs = (
            fleet.clusters,
            [(run.operation_id, run.step_began, run.done, run.running) for run in fleet.runs],
        )
        if clusters_and_runs != self._clusters_and_runs:
            self._clusters_and_runs = clusters_and_runs
            self.reload()
        self._open_if_finished()

    def come_back(self) -> None:
        """Note which runs ended while another screen was open, so that they do not trigger the jump to the overview."""
        self._earlier_runs = [run for run in self.session.fleet.runs if not run.running]
        super().come_back()

    def _open_if_finished(self) -> None:
        """Go to the cluster's overview if a run that was watched here has completed the cluster.

        Such a run ended without an error, and its last step was the final sync check. The jump waits until the cluster
        and its status have been read again after the run, and the user is not typing.
        """
        run = self._last_run
        fleet = self.session.fleet
        if run is None or run.ended is None or run.error or run in self._earlier_runs or self.cluster is None:
            return
        is_current = all(read_at and read_at >= run.ended for read_at in (fleet.read_at, fleet.status_read_at))
        is_left_alone = self.is_active and not self.query("CommandLine, FilterLine")
        if run.plan.steps[-1].action == UpAction.CHECK_SYNC and is_current and is_left_alone:
            self.hsmctl_app.go(OVERVIEW.name, self.cluster)

    def reload(self) -> None:
        """Read the progress again. A read that is already running finishes first and then repeats."""
        self._stale = True
        readers = (worker for worker in self.workers if worker.node is self and worker.group == "progress")
        if all(reader.is_finished for reader in readers):
            self._refresh_progress()

    def describe(self, width: int) -> Description | None:
        """Describe the selected step with the transcript so far, or the error."""
        if self._error:
            return error_details(self._error, self.runnable)
        stage = self.steps.current or Stage.PREPARE
        return stage.title, [*self._step_detail_lines(stage, width), *self._transcript(width)]

    def form_values(self, form: Form) -> FieldValues | None:
        """Return a form's initial values: the cluster, and 1 as the number of HSMs to create.

        The form of `cluster up` gets the cluster's name only if the wizard was opened for that cluster, or the cluster
        is unfinished. Otherwise it stays empty, for a new cluster.
        """
        if form.path == UP.form:
            if self.cluster and (self._requested_cluster or self._progress.current):
                return {"name": (self._name_of(self.cluster),)}
            return {}
        values = dict(super().form_values(form) or {})
        if form.path == ("hsm", "add"):
            values["count"] = ("1",)
        return values

    async def action_begin(self) -> None:
        """Open the form for a new cluster."""
        operation = self._progress.operation
        unfinished = self._progress.open_operation
        if self._requested_cluster:
            self.hsmctl_app.action_new()
        elif unfinished and self._warned_operation_id != unfinished.operation_id:
            self._warned_operation_id = unfinished.operation_id
            self.notify("This cluster is not ready yet. To begin another one anyway, press + again.")
        else:
            if operation:
                self._hidden_operation_id = operation.operation_id
                self._last_progress = None
                self.reload()
            await self._open_up_form()

    async def _open_up_form(self) -> None:
        """Open the form of `cluster up`; first ask for what the context lacks."""
        other_contexts = self.hsmctl_app.other_contexts
        if other_contexts and is_incomplete(self.session.connection.context):
            ask_for_context(self, other_contexts)
        else:
            await self.perform(UP)

    async def action_proceed(self) -> None:
        """Resume the interrupted operation, or plan all that is left."""
        progress = self._progress
        if self._is_change_running:
            self.warn("It is running; x shows every step")
        elif self._last_progress is None and self.busy:
            self.post_message(HandedOver(PROCEED.name, ""))
        elif operation := progress.open_operation or next(iter(progress.interrupted), None):
            confirm_and_resume(self, operation)
        elif command := progress.after_pause:
            await self.perform(UP, shlex.join(command.words[len(UP.form) :]))
        elif self.cluster:
            await self.perform(UP)
        else:
            await self._open_up_form()

    async def action_fix(self) -> None:
        """Continue an unfinished cluster; on a finished one, run the usual fix."""
        if self._progress.current:
            await self.action_run(PROCEED.name)
        else:
            await super().action_fix()

    def action_open(self) -> None:
        """Handle Enter: run the next step alone if that is possible, else all remaining steps.

        The selected step is only described while the progress is unknown or a change is running. The same holds if the
        next step can run alone but the cursor is on another. If all steps are done, the cluster's overview opens.
        """
        progress = self._progress
        stage = self.steps.current
        if (
            self._last_progress is None
            or self._is_change_running
            or (self._single_step_command and stage is not progress.current)
        ):
            self.action_describe()
        elif progress.current is None:
            self.hsmctl_app.go(OVERVIEW.name, self.cluster)
        elif why := why_unavailable(PROCEED, self):
            self.warn(f"Changes are not possible: {why}")
        elif single := self._single_step_command:
            self.call_later(self.action_run, single)
        else:
            self.call_later(self.action_run, PROCEED.name)

    def action_refresh(self) -> None:
        """Ask AWS again."""
        super().action_refresh()
        self.reload()

    @work(group="progress", description="")
    async def _refresh_progress(self) -> None:
        """Read the progress until no reload is pending.

        `reload` sets `_stale`, so a request that arrives during a read causes one more read.
        """
        while self._stale:
            self._stale = False
            previous_stage = self._last_progress.current if self._last_progress else Stage.PREPARE
            name = self._requested_cluster.cluster_id if self._requested_cluster else ""
            local_operation_ids = [run.operation_id for run in self.fleet.runs]
            try:
                progress = await call(partial(read_progress, self.session.connection, name, local_operation_ids))
                self._error = None
                is_hidden = (
                    progress.operation is not None and progress.operation.operation_id == self._hidden_operation_id
                )
                if is_hidden:
                    self._last_progress = ClusterProgress(at=progress.at)
                else:
                    self._last_progress = progress
            except HsmctlError as error:
                self._error = error
            stages = self._progress.stages
            is_reading_other_step = self.steps.current in stages and self.steps.current is not (
                previous_stage or stages[-1]
            )
            self._draw()
            if self._progress.current is not previous_stage and not is_reading_other_step:
                self.steps.select(self._progress.current or stages[-1])
        self._open_if_finished()

    @property
    def _progress(self) -> ClusterProgress:
        return self._last_progress or ClusterProgress()

    @property
    def _last_run(self) -> RunningChange | None:
        """Return the last change of this cluster that was started here."""
        return next((run for run in reversed(self.fleet.runs) if self._is_of_this_cluster(run)), None)

    def _is_of_this_cluster(self, run: RunningChange) -> bool:
        """Return whether a run belongs to the cluster that the wizard shows.

        It does if it executes the shown operation or changes the shown cluster. Before a cluster exists, any run of
        `cluster up` counts, except the one that the user left to begin another cluster.
        """
        operation = self._progress.operation
        if operation and run.operation_id == operation.operation_id:
            return True
        if self.cluster:
            return run.plan.cluster_id == self.cluster.cluster_id
        if self._hidden_operation_id and run.operation_id == self._hidden_operation_id:
            return False
        return run.plan.noun == NOUN

    @property
    def _is_change_running(self) -> bool:
        return self._last_run is not None and self._last_run.running

    @property
    def _single_step_command(self) -> str:
        """The name of the command that runs only the next step; empty if there is none.

        There is none while an operation is unfinished, or waits for an offline CA's signature: only the whole plan can
        continue then.
        """
        progress = self._progress
        if progress.open_operation or progress.interrupted or progress.status is None:
            return ""
        if progress.after_pause and progress.status.stage is InitializationStep.VERIFIED:
            return ""
        after_csr = "verify" if progress.initialization.csr_sha256 else "csr"
        return {
            InitializationStep.NO_HSM: "first_hsm",
            InitializationStep.CSR: after_csr,
            InitializationStep.CHANGED: "csr",
            InitializationStep.VERIFIED: "sign",
            InitializationStep.SIGNED: "submit",
            InitializationStep.INITIALIZED: "activate",
        }.get(progress.status.stage, "")

    def _name_of(self, cluster: Cluster) -> str:
        """Return the cluster's name if no other has it, else its id."""
        if cluster.name and len(self.fleet.clusters_named(cluster.name)) <= 1:
            return cluster.name
        return cluster.cluster_id

    def _draw(self) -> None:
        progress = self._progress
        has_estimate = progress.usually_left and not self.session.lab
        self._list_panel.note(f"about {elapsed_text(progress.usually_left)} left" if has_estimate else "")
        self._exposure.display = progress.sources is not None
        self._exposure.draw(lambda room: exposure_lines(progress, room.width))
        self.verdict.draw(lambda room: verdict_lines(*self._verdict(), room.width))
        self.steps.show(progress.stages)
        self.steps.redraw()
        self._show_selected_detail()
        self.update_header()

    def _verdict(self) -> tuple[Mark, str, str]:
        """Return the banner's mark, word and sentence.

        "Unsafe" means that anyone who can reach the HSM can set the first admin's password before the cluster is
        activated.
        """
        progress = self._progress
        run = self._last_run
        status = progress.status
        cluster = progress.cluster
        unfinished = progress.open_operation
        number = progress.number_of(progress.current or progress.stages[-1])
        if run and run.running:
            doing = "Waiting for AWS" if unfinished and unfinished.left[0].waits_for_aws else "Each step is saved"
            return Mark.PENDING, "running", f"{doing}. You can leave this view."
        if self._error:
            return Mark.UNREADABLE, "unknown", self.runnable(error_text(self._error))
        if self._last_progress is None:
            return Mark.PENDING, "loading", "Reading how far the cluster is"
        risk = takeover_warning(cluster) if cluster else ""
        if run and run.error and not run.was_stopped:
            return Mark.BAD, ChangeState.FAILED, ". ".join(filter(None, (risk, error_text(run.error))))
        if unfinished and not progress.interrupted:
            return Mark.PENDING, "running", "Another process is bringing up this cluster"
        if status and status.critical:
            return Mark.BAD, "unsafe", capital(status.critical)
        if risk:
            return Mark.BAD, "unsafe", risk
        if unfinished:
            state = change_state(unfinished, is_running=False)
            return state.mark, state, unfinished.error or f"At step {number}; f resumes it"
        if progress.interrupted:
            state = change_state(progress.interrupted[0], is_running=False)
            return state.mark, state, f"{capital(progress.interrupted[0].plan.title)}; f resumes it"
        if cluster is None:
            return Mark.PENDING, "new", "Nothing is created before you have seen and confirmed the plan"
        says = f"{cluster_name(cluster)} is {cluster.state.upper()}"
        if progress.current is None:
            return Mark.REPORTED, "ready", f"{says} with {summary(Stage.MORE_HSMS, progress)}"
        if progress.operation and progress.current is Stage.SIGN and (csr := progress.operation.found.get("csr_file")):
            return Mark.ATTENTION, "waiting", f"Have your offline CA sign {csr}, then continue"
        return (
            Mark.ATTENTION,
            "not ready",
            f"{says}; next is step {number}, {progress.current.title}",
        )

    def _step_symbol(self, stage: Stage) -> Span:
        progress = self._progress
        if stage is not progress.current or self._last_progress is None:
            if stage in progress.passed:
                return sign(progress.passed[stage])
            return TO_DO
        has_failed = self._last_run and self._last_run.error and not self._last_run.was_stopped
        failed = (progress.status and progress.status.critical) or has_failed
        mark = Mark.BAD if failed and not self._is_change_running else Mark.PENDING
        return sign(mark)

    def _step_list_lines(self, stage: Stage) -> Sequence[Spans]:
        """Return a step's three lines in the list: its title, its summary, and the connector to the next step."""
        progress = self._progress
        role = TextRole.STRONG if stage is progress.current else TextRole.PLAIN
        stroke = " │" if stage is not progress.stages[-1] else "  "
        stroke_role = TextRole.GOOD if stage in progress.passed else TextRole.LINE
        line = stroke, stroke_role
        title = SPACE, self._step_symbol(stage), (f" {progress.number_of(stage):>2} {stage.title}", role)
        return title, (line, (f"    {summary(stage, progress)}", TextRole.MUTED)), (line,)

    def _step_detail_lines(self, stage: Stage, width: int) -> list[Spans]:
        return list(step_lines(stage, self._progress, self.session.connection.context, width))

    def _transcript(self, width: int) -> list[Spans]:
        wrapped_lines = (wrap_spans((SPACE, (line, TextRole.MUTED)), width) for line in self._progress.transcript)
        if self._progress.transcript:
            return [(), heading("Transcript"), *chain.from_iterable(wrapped_lines)]
        return []

    def _detail(self, room: Size) -> list[Spans]:
        """Return the lines about the selected step, and update the panel's title and keys.

        The transcript is added only on a wide terminal, and only if all of it fits.
        """
        stage = self.steps.current
        if stage:
            self._step_panel.entitle(stage.title)
            self._next_keys.show(self._next_key_lines(stage))
            lines = self._step_detail_lines(stage, room.width)
        else:
            self._step_panel.entitle("")
            self._next_keys.show(())
            lines = []
        if self.has_class("-wide"):
            with_transcript = [*lines, *self._transcript(room.width)]
            if len(with_transcript) <= room.height:
                return with_transcript
        return lines

    def _next_key_lines(self, stage: Stage) -> list[Spans]:
        """Return the lines below the details: the commands that run only this step, and the keys that continue."""
        progress = self._progress
        names = "  ".join(f":{name}" for name in TEXTS[stage].commands)
        alone: Spans = ((" This step alone  ", TextRole.MUTED), (names, TextRole.ACCENT))
        if self._is_change_running:
            return []
        if progress.current is None:
            keys = (*keycap("enter", "Open the cluster"), *keycap("3", "Keys"))
        elif single := self._single_step_command:
            keys = keycap("^j", "Plan all that is left")
            if stage is progress.current:
                keys += keycap("enter", f":{single}")
        else:
            keys = keycap("f" if _can_resume(progress) else "enter", _proceed_label(progress))
        if names and stage not in progress.passed and not progress.open_operation:
            return [alone, (SPACE, *keys)]
        return [(SPACE, *keys)]


def _can_resume(progress: ClusterProgress) -> bool:
    return bool(progress.open_operation or progress.interrupted)


def _proceed_label(progress: ClusterProgress) -> str:
    """Return the label of the command that continues, for both the panel and the footer."""
    if _can_resume(progress):
        return "Resume"
    if progress.cluster:
        return "Continue"
    return "Begin"
