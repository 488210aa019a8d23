"""Initialize a cluster step by step: each step shows what it does, what to check and what was found.

The progress is read from AWS and from the files saved on this machine. So leaving and coming back, even in another
process, continues at the same step.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import UiCommand, form_command
from hsmctl.screens.state.command_list import DESCRIBE, HELP, LINE, NET, OPEN, OPERATION
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.running_change import RunningChange
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_details import certificate_lines, change_lines
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines, note_lines
from hsmctl.screens.widgets.facts import error_details
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.change.rules.operation import Operation
from hsmctl.cluster.rules.initialization import InitializationStatus, InitializationStep
from hsmctl.connection import Connection
from hsmctl.initialization.initialization import Initializations
from hsmctl.state.rules.initialization import Initialization
from hsmctl.status.unfinished import UnfinishedWorkFinder


@dataclass(frozen=True, slots=True, kw_only=True)
class StepView:
    """One step."""

    number: int
    title: str
    command: str
    """The UI command that does it."""
    does: str
    check: str
    """What to check before continuing."""


STEP_VIEWS = (
    StepView(
        number=1,
        title="create the first HSM",
        command="first_hsm",
        does="Creates an HSM. It generates a key pair and a certificate signing request (CSR).",
        check="Do not replace this HSM until the cluster is initialized: a new HSM has a different CSR.",
    ),
    StepView(
        number=2,
        title="save CSR and certificates",
        command="csr",
        does="Saves what AWS shows only until the cluster is initialized.",
        check="The fingerprint must be the same on every machine.",
    ),
    StepView(
        number=3,
        title="verify the hardware",
        command="verify",
        does="Checks both certificate chains against the root certificates, and that the CSR has the HSM's key.",
        check="Get the root certificates from AWS and the manufacturer, not from this screen. Skipping is recorded.",
    ),
    StepView(
        number=4,
        title="sign the CSR with your CA",
        command="sign",
        does="Signs with a key file, a key on a token or a new CA, or takes a certificate from --signed-cert.",
        check="Compare the fingerprints below with a second person. The CA's private key is never stored here.",
    ),
    StepView(
        number=5,
        title="initialize the cluster",
        command="submit",
        does="Sends certificate and trust anchor to AWS (InitializeCluster). They cannot be changed later.",
        check="Every client will trust this anchor. To confirm, type the last 6 characters of the cluster's id.",
    ),
    StepView(
        number=6,
        title="set the first admin's password",
        command="activate",
        does="Saves the new passwords in two places, sets them on the HSM and tests a login. If a client host "
        "does not know the cluster yet, run :configure and :install_ca first.",
        check="Until then, anybody who can reach the HSM can set it. A lost password cannot be recovered.",
    ),
)
_AT = {
    InitializationStep.NO_HSM: 1,
    InitializationStep.NO_CSR: 1,
    InitializationStep.CSR: 3,
    InitializationStep.CHANGED: 2,
    InitializationStep.VERIFIED: 4,
    InitializationStep.SIGNED: 5,
    InitializationStep.SUBMITTED: 5,
    InitializationStep.INITIALIZED: 6,
    InitializationStep.ACTIVE: 7,
}
"""The step that follows from the cluster's state; 7 means that all steps are done."""


STANDS = {
    InitializationStep.NO_HSM: "it has no HSM yet",
    InitializationStep.NO_CSR: "its HSM has no signing request (CSR) yet",
    InitializationStep.CSR: "its signing request (CSR) is not verified yet",
    InitializationStep.CHANGED: "its CSR has changed",
    InitializationStep.VERIFIED: "the CSR is verified but not signed yet",
    InitializationStep.SIGNED: "the CSR is signed; the certificate is not sent to AWS yet",
    InitializationStep.SUBMITTED: "AWS is checking the certificate",
    InitializationStep.ACTIVE: "initialized and activated; nothing left to do",
    InitializationStep.OTHER: "no initialization step is possible now",
}
"""The state in words. Critical states have their own text."""


def current_step(status: InitializationStatus, initialization: Initialization) -> int:
    """Return the number of the current step; 0 if the cluster's state is not part of the initialization."""
    if status.stage is InitializationStep.CSR and not initialization.csr_sha256:
        return 2
    return _AT.get(status.stage, 0)


def step_mark(step: StepView, status: InitializationStatus, initialization: Initialization) -> Mark | None:
    """Return the symbol of a step; None if it is not its turn yet."""
    here = current_step(status, initialization)
    if step.number < here:
        unverified = step.command == "verify" and not initialization.statements
        known = Mark.UNPROVEN if unverified else Mark.PROVED if step.command == "verify" else Mark.REPORTED
        return Mark.ATTENTION if unverified and initialization.unverified else known
    if step.number > here:
        return None
    if status.critical or status.stage is InitializationStep.CHANGED:
        return Mark.BAD
    return Mark.PENDING if status.stage in (InitializationStep.NO_CSR, InitializationStep.SUBMITTED) else Mark.ATTENTION


def step_result(step: StepView, status: InitializationStatus, initialization: Initialization) -> str:
    """Return the result of a step in a few words."""
    if step.number == current_step(status, initialization):
        waits = {InitializationStep.NO_CSR: "waiting for the HSM", InitializationStep.SUBMITTED: "waiting for AWS"}
        return waits.get(status.stage, "next" if not status.critical else "NOW: this state is not safe")
    told = {
        "csr": f"SHA-256 {initialization.csr_sha256[:16]}…" if initialization.csr_sha256 else "",
        "verify": "UNVERIFIED: " + initialization.unverified if initialization.unverified else "both chains are valid",
        "sign": f"by {initialization.signed_by}" if initialization.signed_by else "not done on this machine",
        "submit": f"{initialization.submitted_at:%Y-%m-%d %H:%M} UTC" if initialization.submitted_at else "",
    }
    done = step.number < current_step(status, initialization)
    known = step.command != "verify" or initialization.statements or initialization.unverified
    return (told.get(step.command, "") if known else "not done on this machine") if done else ""


def step_lines(step: StepView, initialization: Initialization, width: int, *, done: bool) -> Iterator[Spans]:
    """Show what a step does, what to check before it, and the fingerprints to compare."""
    yield ((f" STEP {step.number}  {step.title}", TextRole.STRONG),)
    yield from note_lines((" ", TextRole.PLAIN), step.does, width)
    if not done:
        yield from note_lines(sign(Mark.ATTENTION), step.check, width)
    prints = {
        "csr": (("CSR", initialization.csr_sha256),),
        "sign": (("certificate", initialization.signed_sha256), ("trust anchor", initialization.anchor_sha256)),
        "submit": (("certificate", initialization.signed_sha256), ("trust anchor", initialization.anchor_sha256)),
    }
    for name, digest in prints.get(step.command, ()):
        if digest:
            yield ()
            yield ((f" {name}, SHA-256", TextRole.MUTED),)
            yield from fingerprint_lines(digest)
    if step.command == "verify":
        for sentence in initialization.statements:
            what, _, digest = sentence.partition(", SHA-256 ")
            yield ()
            yield from note_lines(sign(Mark.PROVED), what, width)
            yield from fingerprint_lines(digest)
        if initialization.unverified:
            yield from fact_lines([("UNVERIFIED", initialization.unverified)])


def fingerprint_lines(digest: str) -> Iterator[Spans]:
    """Show a fingerprint in groups of four characters, to read it to a second person."""
    digits = digest.replace(":", "").lower()
    groups = [digits[index : index + 4] for index in range(0, len(digits), 4)]
    for start in range(0, len(groups), 8):
        yield ("    ", TextRole.PLAIN), ("  ".join(groups[start : start + 8]), TextRole.STRONG)


_OWN = (
    form_command("first_hsm", "create the first HSM", "hsm", "add"),
    form_command("csr", "save the CSR and certificates of the HSM", "cluster", "init", "csr"),
    form_command("verify", "verify the HSM's certificates against the root certificates", "cluster", "init", "verify"),
    form_command("sign", "sign the CSR with your CA", "cluster", "init", "sign"),
    form_command("submit", "initialize the cluster with the signed certificate", "cluster", "init", "submit"),
    form_command("activate", "activate the cluster: set the first admin's password", "cluster", "activate"),
    form_command("configure", "tell a client host the HSM's address", "client", "configure"),
    form_command("install_ca", "install the cluster's CA certificate on a client host", "client", "install-ca"),
    form_command("run", "do all remaining steps up to initialization", "cluster", "init", "run"),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class InitializationState:
    """How far the initialization is."""

    status: InitializationStatus
    initialization: Initialization
    transcript: tuple[str, ...]
    interrupted: tuple[Operation, ...]
    """Interrupted operations of this cluster."""
    at: datetime


class InitializationScreen(ClusterBaseScreen):
    """The initialization of one cluster."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *_OWN)
    reload_seconds = 30.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, DESCRIBE, OPERATION, NET, LINE, HELP)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._known: InitializationState | None = None
        self._error: HsmctlError | None = None
        self._seen: object = None
        """The cluster and changes at the time of the last reading."""
        self.steps: Table[StepView] = Table(self._columns(), lambda step: step.number, id="steps")
        super().__init__(session, cluster, self.steps)

    @property
    def data_time(self) -> datetime | None:
        """When the progress was read."""
        return self._known.at if self._known else None

    @property
    def selected_id(self) -> str | None:
        """The fingerprint to compare now."""
        if self._known is None:
            return None
        initialization = self._known.initialization
        return initialization.signed_sha256 or initialization.csr_sha256 or self._cluster.cluster_id

    def on_mount(self) -> None:
        """Read the progress."""
        super().on_mount()
        self.steps.show(STEP_VIEWS)
        self.verdict.draw(lambda room: self._verdict(room.width))

    def update_data(self, fleet: FleetState) -> None:
        """Read the progress again when the cluster or a running change has changed."""
        super().update_data(fleet)
        seen = (self.cluster, [(run.operation_id, run.done, run.running) for run in fleet.runs])
        if seen != self._seen:
            self._seen = seen
            self.read()

    def describe(self, width: int) -> Description | None:
        """The selected step with the transcript so far, or the error."""
        if self._known is None:
            return error_details(self._error) if self._error else None
        step = self.steps.current or STEP_VIEWS[0]
        log: list[Spans] = [((line, TextRole.MUTED),) for line in self._known.transcript]
        return step.title, [*self._evidence(step, width), (), *log]

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the cluster, and 1 as the number of HSMs to create."""
        known = dict(super().form_values(form) or {})
        return known | ({"count": ("1",)} if form.path == ("hsm", "add") else {})

    def action_open(self) -> None:
        """Open the form of the current step; show details for any other step."""
        step = self.steps.current
        if self._known is None or step is None or step.number != self._now:
            self.action_describe()
        elif self._known.status.stage in (InitializationStep.NO_CSR, InitializationStep.SUBMITTED):
            self.warn(f"wait for this step: {self._known.status.next}")
        else:
            self.call_later(self.action_run, step.command)

    def action_refresh(self) -> None:
        """Ask AWS again."""
        super().action_refresh()
        self.read()

    def reload(self) -> None:
        """Read the progress again."""
        self.read()

    @work(group="ceremony", exclusive=True)
    async def read(self) -> None:
        """Read the progress in the background and move the cursor to the current step."""
        before = self._now
        try:
            self._known, self._error = await call(self._ask), None
        except HsmctlError as error:
            self._error = error
        if self._now != before:
            self.steps.select(min(max(1, self._now), len(STEP_VIEWS)))
        self.steps.redraw()
        self.verdict.refresh(layout=True)
        self.detail.draw(self._detail)
        self.update_header()

    @property
    def _now(self) -> int:
        """The number of the current step; 0 if unknown."""
        return current_step(self._known.status, self._known.initialization) if self._known else 0

    def _ask(self) -> InitializationState:
        connection, cluster = self.session.connection, self.cluster
        name = cluster.cluster_id
        return InitializationState(
            status=connection.use(Initializations).standing(cluster),
            initialization=connection.initializations.load(name),
            transcript=connection.initializations.transcript(name),
            interrupted=_interrupted_operations(connection, name, self.session.fleet.runs),
            at=connection.clock.now(),
        )

    def _verdict(self, width: int) -> list[Spans]:
        """The state of the cluster, then running and interrupted changes."""
        if self._error is not None:
            return note_lines(sign(Mark.UNREADABLE), f"{self._error} · press d for details", width)
        if self._known is None:
            return [((f" {Mark.PENDING.glyph} reading the state of the initialization", TextRole.ACCENT),)]
        status, cluster = self._known.status, self.cluster
        good = Mark.REPORTED if status.stage is InitializationStep.ACTIVE else Mark.ATTENTION
        sign_of = Mark.BAD if status.critical else good
        lines = note_lines(
            sign(sign_of),
            f"{cluster.cluster_id} is {cluster.state.upper()}: {status.critical or STANDS[status.stage]}",
            width,
        )
        lines += change_lines(self.session.fleet.runs, cluster)
        lines += _interruption_lines(self._known.interrupted, width)
        return lines

    def _evidence(self, step: StepView, width: int) -> Iterator[Spans]:
        known = self._known
        return step_lines(step, known.initialization, width, done=step.number < self._now) if known else iter(())

    def _detail(self, room: Size) -> list[Spans]:
        step = self.steps.current
        if step is None or self._known is None:
            return []
        lines = list(self._evidence(step, room.width))
        if step.number == self._now:
            lines += [(), *self._next(step, self._known.status, room.width)]
        lines += [(), *certificate_lines(self.cluster)]
        said = self._known.transcript[-max(0, room.height - len(lines) - 2) :] if room.height > len(lines) + 2 else ()
        if said:
            lines += [(), ((" TRANSCRIPT", TextRole.STRONG),), *(((f" {line}", TextRole.MUTED),) for line in said)]
        return lines

    def _next(self, step: StepView, status: InitializationStatus, width: int) -> list[Spans]:
        """How to do the step here, and with which shell command."""
        here = "press enter to open the form"
        kept = status.stage is not InitializationStep.CSR or step.command != "csr"
        command = status.next if kept else f"hsmctl cluster init csr {self._cluster.cluster_id}"
        return [*note_lines(("▸", TextRole.ACCENT), here, width), *note_lines(("or", TextRole.MUTED), command, width)]

    def _columns(self) -> tuple[TableColumn[StepView], ...]:
        def drawn(step: StepView) -> Spans:
            known = self._known
            found = step_mark(step, known.status, known.initialization) if known else None
            now = found is not None and step.number == self._now
            return (
                sign(found) if found else (" ", TextRole.PLAIN),
                (
                    f" {step.number}  {step.title}",
                    TextRole.STRONG if now else TextRole.PLAIN if found else TextRole.MUTED,
                ),
            )

        def told(step: StepView) -> str:
            return step_result(step, self._known.status, self._known.initialization) if self._known else ""

        return (
            TableColumn(heading=("STEP",), text=lambda step: step.title, draw=drawn, width=36),
            TableColumn(heading=("EVIDENCE",), text=told, role=TextRole.MUTED, width=20, grows=True),
            TableColumn(
                heading=("COMMAND",),
                text=lambda step: f":{step.command}",
                role=TextRole.ACCENT,
                width=10,
                from_width=90,
            ),
        )


def _interrupted_operations(
    connection: Connection, cluster_id: str, runs: Sequence[RunningChange]
) -> tuple[Operation, ...]:
    """Return the cluster's operations that are neither finished nor running."""
    running = {run.operation_id for run in runs if run.running}
    return tuple(
        each
        for each in connection.use(UnfinishedWorkFinder).interrupted()
        if each.target == cluster_id and each.operation_id not in running
    )


def _interruption_lines(operations: Sequence[Operation], width: int) -> Iterator[Spans]:
    """Show interrupted operations and how to continue."""
    for operation in operations:
        says = f"{operation.plan.title} was interrupted; x shows it, :resume continues it"
        yield from note_lines(sign(Mark.ATTENTION), says, width)
