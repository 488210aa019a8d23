"""The steps of initializing a cluster: what each does, what to check, and its state."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.screens.widgets.detail import fact_lines, note_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign

from hsmctl.base.marks import Mark
from hsmctl.cluster.rules.initialization import InitializationStatus, InitializationStep
from hsmctl.state.rules.initialization import Initialization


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


def current_step(standing: InitializationStatus, initialization: Initialization) -> int:
    """Return the number of the current step; 0 if the cluster's state is not part of the initialization."""
    if standing.stage is InitializationStep.CSR and not initialization.csr_sha256:
        return 2
    return _AT.get(standing.stage, 0)


def step_mark(rung: StepView, standing: InitializationStatus, initialization: Initialization) -> Mark | None:
    """Return the symbol of a step; None if it is not its turn yet."""
    here = current_step(standing, initialization)
    if rung.number < here:
        unverified = rung.command == "verify" and not initialization.statements
        known = Mark.UNPROVEN if unverified else Mark.PROVED if rung.command == "verify" else Mark.REPORTED
        return Mark.ATTENTION if unverified and initialization.unverified else known
    if rung.number > here:
        return None
    if standing.critical or standing.stage is InitializationStep.CHANGED:
        return Mark.BAD
    return (
        Mark.PENDING if standing.stage in (InitializationStep.NO_CSR, InitializationStep.SUBMITTED) else Mark.ATTENTION
    )


def step_result(rung: StepView, standing: InitializationStatus, initialization: Initialization) -> str:
    """Return the result of a step in a few words."""
    if rung.number == current_step(standing, initialization):
        waits = {InitializationStep.NO_CSR: "waiting for the HSM", InitializationStep.SUBMITTED: "waiting for AWS"}
        return waits.get(standing.stage, "next" if not standing.critical else "NOW: this state is not safe")
    told = {
        "csr": f"SHA-256 {initialization.csr_sha256[:16]}…" if initialization.csr_sha256 else "",
        "verify": "UNVERIFIED: " + initialization.unverified if initialization.unverified else "both chains are valid",
        "sign": f"by {initialization.signed_by}" if initialization.signed_by else "not done on this machine",
        "submit": f"{initialization.submitted_at:%Y-%m-%d %H:%M} UTC" if initialization.submitted_at else "",
    }
    done = rung.number < current_step(standing, initialization)
    known = rung.command != "verify" or initialization.statements or initialization.unverified
    return (told.get(rung.command, "") if known else "not done on this machine") if done else ""


def step_lines(rung: StepView, initialization: Initialization, width: int, *, done: bool) -> Iterator[Spans]:
    """Show what a step does, what to check before it, and the fingerprints to compare."""
    yield ((f" STEP {rung.number}  {rung.title}", TextRole.STRONG),)
    yield from note_lines((" ", TextRole.PLAIN), rung.does, width)
    if not done:
        yield from note_lines(sign(Mark.ATTENTION), rung.check, width)
    prints = {
        "csr": (("CSR", initialization.csr_sha256),),
        "sign": (("certificate", initialization.signed_sha256), ("trust anchor", initialization.anchor_sha256)),
        "submit": (("certificate", initialization.signed_sha256), ("trust anchor", initialization.anchor_sha256)),
    }
    for name, digest in prints.get(rung.command, ()):
        if digest:
            yield ()
            yield ((f" {name}, SHA-256", TextRole.MUTED),)
            yield from fingerprint_lines(digest)
    if rung.command == "verify":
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
