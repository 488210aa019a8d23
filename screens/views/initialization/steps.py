"""The texts of the wizard for a new cluster: a summary and a detailed view of each step.

A step of the wizard is a `Stage`, and may cover several steps of the plan of `hsmctl cluster up`.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import every_variant
from hsmctl.base.text_format import elapsed_text, pluralize
from hsmctl.change.rules.operation import StepState
from hsmctl.change.rules.plan import Effect
from hsmctl.change.rules.plan_rows import plan_rows, row_state
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.initialization.initialization import SIGNED
from hsmctl.screens.state.facts.cluster_progress import ClusterProgress, Stage
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.column import wrap_spans
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, sign
from hsmctl.state.rules.initialization import ANCHOR

TO_DO: Span = ("○", TextRole.MUTED)
"""The symbol of a step that is not done yet."""
_LABEL_WIDTH = 12
_STAGES_FROM_BACKUP = (Stage.VERIFY, Stage.SIGN, Stage.INITIALIZE, Stage.ACTIVATE, Stage.USERS)
"""The steps whose result a restored cluster inherits from its backup."""


class StepText(NamedTuple):
    """The fixed texts of one step."""

    brief: str
    """A few words for the list, shown until the step has a result."""
    does: str
    """The explanation in the step's details."""
    commands: tuple[str, ...] = ()
    """The names of the UI commands that run only this step."""


TEXTS: Mapping[Stage, StepText] = {
    Stage.PREPARE: StepText(
        "network, CA and passwords",
        "One plan leads from nothing to a cluster that applications can use. It checks the subnets, your CA and the "
        "client host, and saves or asks for the new passwords, before anything is billed.",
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
_RESTORE_EXPLANATIONS = {
    Stage.CLUSTER: "Create the cluster from the backup. It keeps the CA and the mode of the original.",
    Stage.FIRST_HSM: "Create an HSM. It gets the users and keys of the backup.",
    Stage.CLIENT: "Write the HSM's address and the CA's certificate to the client host.",
}
"""The explanations that replace `StepText.does` if the cluster is restored from a backup."""


def summary(stage: Stage, progress: ClusterProgress) -> str:
    """Return the result of a step in a few words, or what it is going to do."""
    cluster = progress.cluster
    stored = progress.initialization
    mark = progress.passed.get(stage)
    if cluster and cluster.source_backup_id and stage in _STAGES_FROM_BACKUP:
        return "from the backup"
    if cluster is None or mark is None:
        return TEXTS[stage].brief
    if mark is Mark.UNPROVEN:
        return "no record here"
    hsms = cluster.active_hsms
    match stage:
        case Stage.PREPARE:
            return f"{pluralize(len(cluster.subnets), 'subnet')} in one VPC"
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
            names = (StepUser.of(record.step.inputs).name for record in progress.records.get(Stage.USERS, ()))
            return ", ".join(dict.fromkeys(names))
        case Stage.MORE_HSMS:
            return f"{pluralize(len(hsms), 'HSM')} in {pluralize(len({hsm.zone for hsm in hsms}), 'AZ')}"


def step_lines(stage: Stage, progress: ClusterProgress, context: Context, width: int) -> Iterator[Spans]:
    """Yield a step's details: its explanation, its results so far, and its part of the plan."""
    explanation = TEXTS[stage].does
    if progress.is_restore:
        explanation = _RESTORE_EXPLANATIONS.get(stage, explanation)
    yield from wrap_spans((SPACE, (explanation, TextRole.PLAIN)), width)
    for title, lines in (*_sections(stage, progress, context, width), ("Plan", _plan_lines(stage, progress, width))):
        if section_lines := list(lines):
            yield from ((), heading(title), *section_lines)


def exposure_lines(progress: ClusterProgress, width: int) -> list[Spans]:
    """Return the warning that an HSM can be taken over before activation, and who can reach it.

    `progress.sources` holds what the cluster's security group allows, or the error from reading that. It is None, and
    there is no warning, once the cluster is activated, and for a restore.
    """
    sources = progress.sources
    if sources is None:
        return []
    if isinstance(sources, HsmctlError):
        who = f"Its security group could not be read: {sources}"
    else:
        who = f"Its security group allows {', '.join(sources) or 'no client yet'}."
    warning = "Between Initialize and Activate, anyone who can reach the HSM can take it over."
    first = SPACE, sign(Mark.ATTENTION), SPACE, (warning, TextRole.STRONG)
    return [*wrap_spans(first, width), *note_lines(SPACE, who, width)]


def _sections(
    stage: Stage, progress: ClusterProgress, context: Context, width: int
) -> Iterator[tuple[str, Iterator[Spans]]]:
    """Yield the title and the lines of each section that shows a step's results."""
    cluster = progress.cluster
    stored = progress.initialization
    if cluster is None:
        if stage is Stage.PREPARE:
            yield f"Context {context.name}".strip(), _context_lines(context, width)
    elif stage is Stage.PREPARE:
        yield "Network", _fact_lines({"VPC": cluster.vpc_id, **cluster.subnets}, width)
    elif stage is Stage.CLUSTER:
        facts = {"ID": cluster.cluster_id, "HSM type": cluster.hsm_type, "Mode": cluster.mode}
        yield "Cluster", _fact_lines({**facts, "Group": cluster.security_group}, width)
    elif stage in (Stage.FIRST_HSM, Stage.MORE_HSMS):
        rows = (
            f"{hsm.hsm_id}  {hsm.zone}  {hsm.address or hsm.address6 or ''}  {hsm.state.upper()}"
            for hsm in cluster.hsms
        )
        yield "HSMs", (((f" {row}", TextRole.PLAIN),) for row in rows)
    elif stage is Stage.VERIFY:
        yield "CSR", _fingerprint_lines(stored.csr_sha256)
        yield "Checks", _hardware_check_lines(progress, width)
    elif stage in (Stage.SIGN, Stage.CLIENT, Stage.INITIALIZE):
        for title, file in (("Your CA (trust anchor)", ANCHOR), ("Cluster certificate", SIGNED)):
            if certificate := progress.certificates.get(file):
                facts = {"Subject": certificate.subject, "Expires": f"{certificate.expires:%Y-%m-%d}"}
                compare = ""
                if file == ANCHOR:
                    compare = "Compare this fingerprint with a second person."
                yield (
                    title,
                    iter(
                        (
                            *_fact_lines(facts, width),
                            *_fingerprint_lines(certificate.sha256),
                            *_fact_lines({"": compare}, width),
                        )
                    ),
                )


def _context_lines(context: Context, width: int) -> Iterator[Spans]:
    """Yield a checklist of the settings for a new cluster: the context's value, or when it is asked for.

    `own_secrets` is true in the lab, which has its own CA and a folder for passwords. `every_variant` yields the
    context with each cluster's own settings applied, so all crypto users with a password are named.
    """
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
    return wrap_spans((SPACE, mark, (f" {name:<{_LABEL_WIDTH + 1}}", TextRole.MUTED), (value, TextRole.PLAIN)), width)


def _hardware_check_lines(progress: ClusterProgress, width: int) -> Iterator[Spans]:
    for statement in progress.initialization.statements:
        yield from note_lines(sign(statement.mark), statement.says, width)
        yield from _fingerprint_lines(statement.sha256)
    if reason := progress.initialization.unverified:
        yield from note_lines(sign(Mark.ATTENTION), f"UNVERIFIED: {reason}", width)


def _plan_lines(stage: Stage, progress: ClusterProgress, width: int) -> Iterator[Spans]:
    """Yield the plan steps that belong to a stage, each with its state in the journal."""
    stage_records = progress.records.get(stage, ())
    for row in plan_rows([record.step for record in stage_records]):
        step = row.step
        records = [stage_records[number - 1] for number in row.step_numbers]
        state = row_state([record.state for record in records])
        done = state is StepState.DONE
        duration_note = ""
        if step.usual and not done:
            duration_note = f" (usually {elapsed_text(step.usual)})"
        irreversible = "; cannot be undone" if step.effect is Effect.DESTROY and not done else ""
        if done:
            mark = sign(Mark.REPORTED)
        elif any(record.error for record in records):
            mark = sign(Mark.BAD)
        elif state is StepState.UNCERTAIN:
            mark = sign(Mark.PENDING)
        else:
            mark = TO_DO
        yield from note_lines(mark, f"{capital(step.heading)}{duration_note}{irreversible}", width)


def _fact_lines(facts: Mapping[str, str], width: int) -> Iterator[Spans]:
    for name, value in facts.items():
        if value:
            role = TextRole.PLAIN if name else TextRole.MUTED
            yield from wrap_spans(((f" {name:<{_LABEL_WIDTH - 1}} ", TextRole.MUTED), (value, role)), width)


def _fingerprint_lines(digest: str) -> Iterator[Spans]:
    """Show a fingerprint in groups of four characters, to read it to a second person."""
    digits = digest.replace(":", "").upper()
    for start in range(0, len(digits), 32):
        groups = (digits[index : index + 4] for index in range(start, start + 32, 4))
        label = "" if start else "SHA-256"
        yield (f" {label:<{_LABEL_WIDTH}}", TextRole.MUTED), (" ".join(groups), TextRole.STRONG)


def _passwords_text(context: Context) -> str:
    if context.conveniences.own_secrets:
        return "in the lab's folder"
    if "admin" in context.passwords:
        return "as in the context"
    return ""
