"""What the steps of a new cluster say: in the list, and in full."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.cluster_progress import ClusterProgress, Stage
from hsmctl.screens.widgets.column import wrap_spans
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, sign

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context, ContextKind
from hsmctl.base.settings_clusters import every_variant
from hsmctl.base.settings_hints import ADD_CLIENT, ADD_CRYPTO_USER
from hsmctl.base.text_format import counted, lasting
from hsmctl.change.rules.operation import StepState
from hsmctl.change.rules.plan import Effect
from hsmctl.initialization.initialization import ANCHOR, SIGNED

TO_DO: Span = ("○", TextRole.MUTED)
_LABEL = 12


class StepText(NamedTuple):
    """The words of one step."""

    title: str
    brief: str
    does: str
    commands: tuple[str, ...] = ()
    """The UI's commands that do it alone."""


TEXTS: Mapping[Stage, StepText] = {
    Stage.PREPARE: StepText(
        "Prepare",
        "network, CA and passwords",
        "One plan leads from nothing to a cluster that applications can use. It checks the subnets, your CA and the "
        "client host, and saves the new passwords, before anything is billed.",
    ),
    Stage.CLUSTER: StepText(
        "Cluster", "HSM type and mode", "Create the cluster. Its mode and subnets cannot be changed later.", ("create",)
    ),
    Stage.FIRST_HSM: StepText(
        "First HSM",
        "billing begins",
        "Create an HSM. It generates a certificate signing request (CSR). Do not replace this HSM until the cluster is "
        "initialized: a new one has another CSR.",
        ("first_hsm",),
    ),
    Stage.VERIFY: StepText(
        "Verify hardware",
        "check both chains",
        "Save the CSR, and check the HSM's certificates against the root certificates that you got from AWS and from "
        "the manufacturer. Skipping this is recorded.",
        ("csr", "verify"),
    ),
    Stage.SIGN: StepText(
        "Sign certificate",
        "with your CA",
        "Sign the CSR with a key file, a key on a token, a new CA or an offline CA. The CA's key is never stored.",
        ("sign",),
    ),
    Stage.CLIENT: StepText(
        "Client host",
        "configure, install the CA",
        "Write the HSM's address and the CA's certificate to the client host, so that it can activate the cluster as "
        "soon as that is initialized.",
        ("configure", "install_ca"),
    ),
    Stage.INITIALIZE: StepText(
        "Initialize",
        "upload the certificates",
        "Upload the signed certificate and your CA's certificate to AWS. Clients will trust the cluster through this "
        "CA. Neither can be changed later.",
        ("submit",),
    ),
    Stage.ACTIVATE: StepText(
        "Activate",
        "set the admin's password",
        "Set the first admin's password and test a login. AWS cannot recover a lost password.",
        ("activate",),
    ),
    Stage.USERS: StepText(
        "Crypto user",
        "for your applications",
        "Create the context's crypto user, and a second admin if one was asked for.",
        ("create_user",),
    ),
    Stage.MORE_HSMS: StepText(
        "More AZs",
        "add HSMs, check the sync",
        "Add HSMs in other AZs, tell the client host their addresses, and check that all HSMs are in sync.",
        ("add",),
    ),
}


def summary(stage: Stage, progress: ClusterProgress) -> str:
    """Return the result of a step in a few words, or what it is going to do."""
    cluster, stored, mark = progress.cluster, progress.initialization, progress.passed.get(stage)
    if cluster is None or mark is None:
        return TEXTS[stage].brief
    if mark is Mark.UNPROVEN:
        return "no record here"
    hsms, anchor = cluster.active_hsms, progress.certificates.get(ANCHOR)
    said = {
        Stage.PREPARE: f"{counted(len(cluster.subnets), 'subnet')} in one VPC",
        Stage.CLUSTER: ", ".join(filter(None, (cluster.hsm_type, cluster.mode))),
        Stage.FIRST_HSM: f"{hsms[0].zone}, {hsms[0].address or hsms[0].address6}" if len(hsms) == 1 else "created",
        Stage.VERIFY: f"UNVERIFIED: {stored.unverified}" if stored.unverified else "both chains are valid",
        Stage.SIGN: f"by {anchor.subject.removeprefix('CN=')}" if anchor else "signed elsewhere",
        Stage.CLIENT: f"{progress.operation.found.get('client', '') if progress.operation else ''} is set up",
        Stage.INITIALIZE: f"{stored.submitted_at:%Y-%m-%d %H:%M} UTC" if stored.submitted_at else "initialized",
        Stage.ACTIVATE: "the admin has a password",
        Stage.USERS: ", ".join(
            dict.fromkeys(each.step.inputs["name"] for each in progress.records.get(Stage.USERS, ()))
        ),
        Stage.MORE_HSMS: f"{counted(len(hsms), 'HSM')} in {counted(len({hsm.zone for hsm in hsms}), 'AZ')}",
    }
    return said[stage]


def step_lines(stage: Stage, progress: ClusterProgress, context: Context, width: int) -> Iterator[Spans]:
    """Show what a step does, what was found, and its part of the plan."""
    yield from wrap_spans((SPACE, (TEXTS[stage].does, TextRole.PLAIN)), width)
    for title, lines in (*_sections(stage, progress, context, width), ("Plan", _plan(stage, progress, width))):
        if shown := list(lines):
            yield from ((), heading(title), *shown)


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
    cluster, stored = progress.cluster, progress.initialization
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
            if found := progress.certificates.get(file):
                facts = {"Subject": found.subject, "Expires": f"{found.expires:%Y-%m-%d}"}
                compare = "Compare this fingerprint with a second person." if file == ANCHOR else ""
                yield title, iter((*_facts(facts, width), *_fingerprint(found.sha256), *_facts({"": compare}, width)))


def _context_lines(context: Context, width: int) -> Iterator[Spans]:
    """Show what the context supplies, what the form asks for, and what must be added to the configuration first."""
    lab = context.kind is ContextKind.LAB
    user = ", ".join(dict.fromkeys(own.user for own in every_variant(context) if own.user and own.password))
    needed = (
        ("Changes", "" if context.read_only or not context.name else "allowed after you confirm", _WRITABLE),
        ("Client host", context.clients[0].name if context.clients else "", ADD_CLIENT),
        ("Crypto user", user, ADD_CRYPTO_USER),
    )
    asked = {
        "Subnets": ", ".join(context.subnets),
        "Your CA": "the lab's own" if lab else "",
        "Roots": "of AWS and of the manufacturer" if context.hardware_roots else "",
        "Passwords": "in the lab's folder" if lab else "as in the context" if "admin" in context.passwords else "",
    }
    for name, value, fix in needed:
        said = value or f"To fix: {fix}".replace("context.NAME", f"context.{context.name or 'NAME'}")
        yield from _checked(sign(Mark.REPORTED if value else Mark.BAD), name, said, width)
    for name, value in asked.items():
        yield from _checked(sign(Mark.REPORTED) if value else TO_DO, name, value or "the form asks", width)


_WRITABLE = "use a context with read_only = false"


def _checked(mark: Span, name: str, value: str, width: int) -> Iterator[Spans]:
    return wrap_spans((SPACE, mark, (f" {name:<{_LABEL + 1}}", TextRole.MUTED), (value, TextRole.PLAIN)), width)


def _statements(progress: ClusterProgress, width: int) -> Iterator[Spans]:
    for sentence in progress.initialization.statements:
        what, _, digest = sentence.partition(", SHA-256 ")
        yield from note_lines(sign(Mark.PROVED), what, width)
        yield from _fingerprint(digest)
    if reason := progress.initialization.unverified:
        yield from note_lines(sign(Mark.ATTENTION), f"UNVERIFIED: {reason}", width)


def _plan(stage: Stage, progress: ClusterProgress, width: int) -> Iterator[Spans]:
    for record in progress.records.get(stage, ()):
        step, done = record.step, record.state is StepState.DONE
        begun = sign(Mark.PENDING) if record.state is StepState.UNCERTAIN else TO_DO
        usual = f" (usually {lasting(step.usual)})" if step.usual and not done else ""
        grave = "; cannot be undone" if step.effect is Effect.DESTROY and not done else ""
        mark = sign(Mark.REPORTED) if done else sign(Mark.BAD) if record.error else begun
        yield from note_lines(mark, f"{capital(step.says)}{usual}{grave}", width)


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
        yield (f" {'' if start else 'SHA-256':<{_LABEL}}", TextRole.MUTED), (" ".join(groups), TextRole.STRONG)
