"""What the steps of a new cluster say: in the list, and in full."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import timedelta
from typing import NamedTuple

from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.cluster_progress import ClusterProgress, Stage
from hsmctl.screens.widgets.column import apart, wrap_spans
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, sign

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import every_variant
from hsmctl.base.text_format import counted, lasting
from hsmctl.change.rules.operation import StepState
from hsmctl.change.rules.plan import Effect
from hsmctl.change.rules.plan_rows import plan_rows, row_state
from hsmctl.initialization.initialization import SIGNED
from hsmctl.state.rules.initialization import ANCHOR

TO_DO: Span = ("○", TextRole.MUTED)
_LABEL = 12
_IN_BACKUP = (Stage.VERIFY, Stage.SIGN, Stage.INITIALIZE, Stage.ACTIVATE, Stage.USERS)


class StepText(NamedTuple):
    """The words of one step."""

    brief: str
    does: str
    commands: tuple[str, ...] = ()
    """The UI's commands that do it alone."""


TEXTS: Mapping[Stage, StepText] = {
    Stage.PREPARE: StepText(
        "network, CA and passwords",
        "One plan leads from nothing to a cluster that applications can use. It checks the subnets, your CA and the "
        "client host, and saves the new passwords, before anything is billed.",
    ),
    Stage.CLUSTER: StepText(
        "HSM type and mode", "Create the cluster. Its mode and subnets cannot be changed later.", ("create",)
    ),
    Stage.FIRST_HSM: StepText(
        "billing begins",
        "Create an HSM. It generates a certificate signing request (CSR). Do not replace this HSM until the cluster is "
        "initialized: a new one has another CSR.",
        ("first_hsm",),
    ),
    Stage.VERIFY: StepText(
        "check both chains",
        "Save the CSR, and check the HSM's certificates against the root certificates that you got from AWS and from "
        "the manufacturer. Skipping this is recorded.",
        ("csr", "verify"),
    ),
    Stage.SIGN: StepText(
        "with your CA",
        "Sign the CSR with a key file, a PKCS#11 key, a new CA or an offline CA. The CA's key is never stored.",
        ("sign",),
    ),
    Stage.CLIENT: StepText(
        "configure, install the CA",
        "Write the HSM's address and the CA's certificate to the client host, so that it can activate the cluster as "
        "soon as that is initialized.",
        ("configure", "install_ca"),
    ),
    Stage.INITIALIZE: StepText(
        "upload the certificates",
        "Upload the signed certificate and your CA's certificate to AWS. Clients will trust the cluster through this "
        "CA. Neither can be changed later.",
        ("submit",),
    ),
    Stage.ACTIVATE: StepText(
        "set the admin's password",
        "Set the first admin's password and test a login. AWS cannot recover a lost password.",
        ("activate",),
    ),
    Stage.USERS: StepText(
        "for your applications",
        "Create the context's crypto user, and a second admin if one was asked for.",
        ("create_user",),
    ),
    Stage.MORE_HSMS: StepText(
        "add HSMs, check the sync",
        "Add HSMs in other AZs, tell the client host their addresses, and check that all HSMs are in sync.",
        ("add",),
    ),
}
_IN_A_RESTORE = {
    Stage.CLUSTER: "Create the cluster from the backup. It keeps the CA and the mode of the original.",
    Stage.FIRST_HSM: "Create an HSM. It gets the users and keys of the backup.",
    Stage.CLIENT: "Write the HSM's address and the CA's certificate to the client host.",
}
"""What steps do instead if the cluster comes from a backup."""


def summary(stage: Stage, progress: ClusterProgress) -> str:
    """Return the result of a step in a few words, or what it is going to do."""
    cluster = progress.cluster
    stored = progress.initialization
    mark = progress.passed.get(stage)
    if cluster and cluster.source_backup_id and stage in _IN_BACKUP:
        return "from the backup"
    if cluster is None or mark is None:
        return TEXTS[stage].brief
    if mark is Mark.UNPROVEN:
        return "no record here"
    hsms = cluster.active_hsms
    match stage:
        case Stage.PREPARE:
            return f"{counted(len(cluster.subnets), 'subnet')} in one VPC"
        case Stage.CLUSTER:
            return ", ".join(filter(None, (cluster.hsm_type, cluster.mode)))
        case Stage.FIRST_HSM:
            if len(hsms) == 1:
                return f"{hsms[0].zone}, {hsms[0].address or hsms[0].address6}"
            return "created"
        case Stage.VERIFY:
            if stored.unverified:
                return f"UNVERIFIED: {stored.unverified}"
            return "both chains are valid"
        case Stage.SIGN:
            if anchor := progress.certificates.get(ANCHOR):
                return f"by {anchor.subject.removeprefix('CN=')}"
            return "signed elsewhere"
        case Stage.CLIENT:
            client = ""
            if progress.operation:
                client = progress.operation.found.get("client", "")
            return f"{client} is set up"
        case Stage.INITIALIZE:
            if stored.submitted_at:
                return f"{stored.submitted_at:%Y-%m-%d %H:%M} UTC"
            return "initialized"
        case Stage.ACTIVATE:
            return "the admin has a password"
        case Stage.USERS:
            names = (record.step.inputs["name"] for record in progress.records.get(Stage.USERS, ()))
            return ", ".join(dict.fromkeys(names))
        case Stage.MORE_HSMS:
            return f"{counted(len(hsms), 'HSM')} in {counted(len({hsm.zone for hsm in hsms}), 'AZ')}"


def step_lines(stage: Stage, progress: ClusterProgress, context: Context, width: int) -> Iterator[Spans]:
    """Show what a step does, what was found, and its part of the plan."""
    does = TEXTS[stage].does
    if progress.is_restore:
        does = _IN_A_RESTORE.get(stage, does)
    yield from wrap_spans((SPACE, (does, TextRole.PLAIN)), width)
    for title, lines in (*_sections(stage, progress, context, width), ("Plan", _plan(stage, progress, width))):
        if shown := list(lines):
            yield from ((), heading(title), *shown)


def count_line(done: int, total: int, time_left: timedelta | None, width: int) -> Spans:
    """Show how many steps are done and how long the others usually take, in fewer words where there is no room."""
    count = f" {done} of {total} done"
    estimate = ""
    if time_left:
        estimate = f"about {lasting(time_left)} left "
        if len(count) + len(estimate) >= width:
            count = f" {done} of {total}"
            estimate = f"~{lasting(time_left)} left "
    return apart(((count, TextRole.PLAIN),), ((estimate, TextRole.MUTED),), width)


def exposure_lines(progress: ClusterProgress, width: int) -> list[Spans]:
    """Warn until the activation, and name who can reach the HSM."""
    sources = progress.sources
    if sources is None:
        return []
    if isinstance(sources, HsmctlError):
        who = f"Its security group could not be read: {sources}"
    else:
        who = f"Its security group allows {', '.join(sources) or 'no client yet'}."
    warning = f"Between steps {Stage.INITIALIZE} and {Stage.ACTIVATE}, anyone who can reach the HSM can take it over."
    first = SPACE, sign(Mark.ATTENTION), SPACE, (warning, TextRole.STRONG)
    return [*wrap_spans(first, width), *note_lines(SPACE, who, width)]


def _sections(
    stage: Stage, progress: ClusterProgress, context: Context, width: int
) -> Iterator[tuple[str, Iterator[Spans]]]:
    cluster = progress.cluster
    stored = progress.initialization
    if cluster is None:
        if stage is Stage.PREPARE:
            yield f"Context {context.name}".strip(), _context_lines(context, width)
    elif stage is Stage.PREPARE:
        yield "Network", _facts({"VPC": cluster.vpc_id, **cluster.subnets}, width)
    elif stage is Stage.CLUSTER:
        facts = {"ID": cluster.cluster_id, "HSM type": cluster.hsm_type, "Mode": cluster.mode}
        yield "Cluster", _facts({**facts, "Group": cluster.security_group}, width)
    elif stage in (Stage.FIRST_HSM, Stage.MORE_HSMS):
        rows = (
            f"{hsm.hsm_id}  {hsm.zone}  {hsm.address or hsm.address6 or ''}  {hsm.state.upper()}"
            for hsm in cluster.hsms
        )
        yield "HSMs", (((f" {row}", TextRole.PLAIN),) for row in rows)
    elif stage is Stage.VERIFY:
        yield "CSR", _fingerprint(stored.csr_sha256)
        yield "Checks", _statements(progress, width)
    elif stage in (Stage.SIGN, Stage.CLIENT, Stage.INITIALIZE):
        for title, file in (("Your CA (trust anchor)", ANCHOR), ("Cluster certificate", SIGNED)):
            if certificate := progress.certificates.get(file):
                facts = {"Subject": certificate.subject, "Expires": f"{certificate.expires:%Y-%m-%d}"}
                compare = ""
                if file == ANCHOR:
                    compare = "Compare this fingerprint with a second person."
                yield (
                    title,
                    iter((*_facts(facts, width), *_fingerprint(certificate.sha256), *_facts({"": compare}, width))),
                )


def _context_lines(context: Context, width: int) -> Iterator[Spans]:
    """Show what the context supplies, what is asked for before the form, and what the form asks for."""
    lab = context.conveniences.own_secrets
    user = ", ".join(
        dict.fromkeys(variant.user for variant in every_variant(context) if variant.user and variant.password)
    )
    changes = "" if context.read_only or not context.name else "allowed after you confirm"
    client_host = ""
    if context.clients:
        client_host = context.clients[0].name
    needed = {"Changes": changes, "Client host": client_host, "Crypto user": user}
    your_ca = "the lab's own" if lab else ""
    roots = ""
    if context.hardware_roots:
        roots = "of AWS and the HSM vendor"
    optional = {
        "Subnets": ", ".join(context.subnets),
        "Your CA": your_ca,
        "Root CAs": roots,
        "Passwords": _passwords_text(context),
    }
    for settings, if_missing in ((needed, "set up when you begin"), (optional, "chosen in the form")):
        for name, value in settings.items():
            bullet = sign(Mark.REPORTED) if value else TO_DO
            yield from _check_lines(bullet, name, value or if_missing, width)


def _check_lines(mark: Span, name: str, value: str, width: int) -> Iterator[Spans]:
    return wrap_spans((SPACE, mark, (f" {name:<{_LABEL + 1}}", TextRole.MUTED), (value, TextRole.PLAIN)), width)


def _statements(progress: ClusterProgress, width: int) -> Iterator[Spans]:
    for statement in progress.initialization.statements:
        yield from note_lines(sign(statement.mark), statement.says, width)
        yield from _fingerprint(statement.sha256)
    if reason := progress.initialization.unverified:
        yield from note_lines(sign(Mark.ATTENTION), f"UNVERIFIED: {reason}", width)


def _plan(stage: Stage, progress: ClusterProgress, width: int) -> Iterator[Spans]:
    of_stage = progress.records.get(stage, ())
    for row in plan_rows([record.step for record in of_stage]):
        step = row.step
        records = [of_stage[number - 1] for number in row.step_numbers]
        state = row_state([record.state for record in records])
        done = state is StepState.DONE
        usual = ""
        if step.usual and not done:
            usual = f" (usually {lasting(step.usual)})"
        irreversible = "; cannot be undone" if step.effect is Effect.DESTROY and not done else ""
        if done:
            mark = sign(Mark.REPORTED)
        elif any(record.error for record in records):
            mark = sign(Mark.BAD)
        elif state is StepState.UNCERTAIN:
            mark = sign(Mark.PENDING)
        else:
            mark = TO_DO
        yield from note_lines(mark, f"{capital(step.says)}{usual}{irreversible}", width)


def _facts(facts: Mapping[str, str], width: int) -> Iterator[Spans]:
    for name, value in facts.items():
        if value:
            role = TextRole.PLAIN if name else TextRole.MUTED
            yield from wrap_spans(((f" {name:<{_LABEL - 1}} ", TextRole.MUTED), (value, role)), width)


def _fingerprint(digest: str) -> Iterator[Spans]:
    """Show a fingerprint in groups of four characters, to read it to a second person."""
    digits = digest.replace(":", "").upper()
    for start in range(0, len(digits), 32):
        groups = (digits[index : index + 4] for index in range(start, start + 32, 4))
        label = "" if start else "SHA-256"
        yield (f" {label:<{_LABEL}}", TextRole.MUTED), (" ".join(groups), TextRole.STRONG)


def _passwords_text(context: Context) -> str:
    if context.conveniences.own_secrets:
        return "in the lab's folder"
    if "admin" in context.passwords:
        return "as in the context"
    return ""
