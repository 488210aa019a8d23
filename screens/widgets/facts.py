"""Builds the text of detail panes: sections of facts, findings, errors, and descriptions of clusters and HSMs.

Where a function takes `runnable`, that callback adds the context's options to the commands in a text, so that they work
in a shell.
"""

from collections.abc import Callable, Iterable, Sequence

from textual.geometry import Size

from hsmctl.aws.cluster import Certificates, Cluster, Hsm
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import instant
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_hint
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.column import wrap_spans, wrap_text
from hsmctl.screens.widgets.detail import fact_lines, heading, note_lines
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, keycap, sign
from hsmctl.screens.widgets.repair_text import alternative_text, repair_lines
from hsmctl.screens.widgets.tinted import tinted
from hsmctl.status.rules.problem import Cause, Problem
from hsmctl.sync.rules.advice.problem_end import is_dismissal

type Fact = tuple[str, str]


_NAME_WIDTH = 12
"""Least width of the names in a section, so that the values of all sections line up."""


def section(title: str, facts: Iterable[Fact], width: int) -> list[Spans]:
    """Return facts below a heading, followed by an empty line; nothing if no fact has a value."""
    lines = fact_lines(((_pad_name(name), value) for name, value in facts), width)
    if not lines:
        return []
    if title:
        lines.insert(0, heading(title))
    return [*lines, ()]


def _pad_name(name: str) -> str:
    """Pad a name. An empty one stays empty, because it continues the line above."""
    if not name:
        return ""
    return capital(name).ljust(_NAME_WIDTH)


def muted_lines(text: str, width: int, margin: int = 1) -> list[Spans]:
    """Return a dimmed remark, indented by `margin` and wrapped to this width."""
    return list(wrap_spans(((" " * margin, TextRole.PLAIN), (text, TextRole.MUTED)), width))


def finding_lines(mark: Mark, title: str, says: str, width: int, *, fix: str = "", note: str = "") -> list[Spans]:
    """Return a finding as a block, tinted if it is a failure or a warning.

    Args:
        title: What is wrong.
        says: Why it matters, or what to do.
        fix: The label of the `f` key, which runs the fix; empty if there is none.
        note: A dimmed remark after that label, or on a line of its own.
    """
    lines = [*wrap_spans((sign(mark), SPACE, (title, TextRole.STRONG)), width - 3)]
    if says:
        lines += wrap_spans((("  ", TextRole.PLAIN), (says, TextRole.PLAIN)), width - 3)
    if fix:
        lines.append((("  ", TextRole.PLAIN), *keycap("f", fix), (note, TextRole.MUTED)))
    elif note:
        lines.append((("  ", TextRole.PLAIN), (note, TextRole.MUTED)))
    lines = [(SPACE, SPACE, *line) for line in lines]
    if tint := {Tone.BAD: TextRole.BAD, Tone.WARN: TextRole.WARN}.get(mark.tone):
        lines = tinted(lines, tint)
    return [*lines, ()]


def command_lines(commands: Iterable[str], width: int) -> list[Spans]:
    """Return a "Next" section with these commands; nothing if all are empty."""
    lines: list[Spans] = []
    for command in filter(None, commands):
        lines += wrap_spans((SPACE, (command, TextRole.ACCENT)), width)
    if lines:
        return [heading("Next"), *lines, ()]
    return []


def status_line(parts: Iterable[tuple[Mark, str]]) -> Spans:
    """Return one line with several status symbols, each followed by its text."""
    return tuple(span for mark, words in parts for span in (SPACE, sign(mark), (f" {words}  ", TextRole.PLAIN)))


def cluster_facts(cluster: Cluster, *, is_complete: bool = True) -> Iterable[Fact]:
    """Return AWS's description of a cluster; unless `is_complete`, without what its own screen shows elsewhere."""
    yield "ID", cluster.cluster_id
    yield "State", f"{cluster.state.upper()} {cluster.message}".strip()
    yield "Type", f"{cluster.hsm_type} {cluster.mode}".strip()
    if is_complete:
        yield "HSMs", f"{len(cluster.active_hsms)} active of {len(cluster.hsms)}"
        yield "Region", cluster.region
    yield "Network", f"{cluster.vpc_id} {cluster.network_type}".strip()
    yield "Security group", cluster.security_group
    yield "Subnets", ", ".join(f"{zone} {subnet}" for zone, subnet in sorted(cluster.subnets.items()))
    yield "Created", instant(cluster.created)
    if cluster.backup_retention_days:
        yield "Backup retention", f"{cluster.backup_retention_days} days"
    else:
        yield "Backup retention", ""
    yield "Created from", cluster.source_backup_id or ""
    if is_complete:
        yield "Certificates", _certificate_names(cluster.certificates)
    yield "Tags", ", ".join(f"{name}={value}" for name, value in sorted(cluster.tags.items()))


def hsm_facts(hsm: Hsm) -> Iterable[Fact]:
    """Return AWS's description of an HSM."""
    yield "ID", hsm.hsm_id
    yield "State", f"{hsm.state.upper()} {hsm.message}".strip()
    yield "Type", hsm.hsm_type
    yield "Zone", hsm.zone
    yield "Subnet", hsm.subnet_id
    yield "Interface", hsm.eni_id
    yield "Address", hsm.address or ""
    yield "IPv6", hsm.address6 or ""


def error_details(error: HsmctlError, runnable: Callable[[str], str]) -> tuple[str, Sequence[Spans]]:
    """Return the title and the lines of an error's window: what failed, why, and the next step."""
    lines = [((error.what, TextRole.STRONG),), ((error.why, TextRole.PLAIN),), (("", TextRole.PLAIN),)]
    return "error", [
        *lines,
        (("next  ", TextRole.MUTED), (runnable(error_hint(error)) or "press r to try again", TextRole.ACCENT)),
    ]


def error_lines(error: HsmctlError, width: int, runnable: Callable[[str], str]) -> list[Spans]:
    """Return the text that an empty table shows after an error: what failed, why, and the next step."""
    hint = wrap_text(runnable(error_hint(error)), max(20, width - 4))
    return [
        *note_lines(sign(Mark.UNREADABLE), str(error), width - 1),
        *(((f"   {line}", TextRole.ACCENT),) for line in hint),
        ((("   d shows details, r tries again"), TextRole.MUTED),),
    ]


def problem_lines(problems: Iterable[Problem], width: int, *, with_command: bool = True) -> list[Spans]:
    """Return the lines that show each problem in full, with its next step.

    Without `with_command`, the step has only its words, because a key beside it runs the command.
    """
    lines: list[Spans] = []
    for problem in problems:
        lines += note_lines(sign(problem.mark), problem.says, width)
        if problem.sync_finding and problem.sync_finding.effect:
            lines += wrap_spans((("   ", TextRole.PLAIN), (problem.sync_finding.effect, TextRole.MUTED)), width - 1)
        if problem.cause is not Cause.EXPIRY:  # what client hosts report about an expired certificate only repeats it
            for says in dict.fromkeys(part.says for part in problem.consequences):
                lines += muted_lines(f"Also, {says}", width - 1, 3)
        if problem.remedy.repair and problem.remedy.repair.progress:
            lines += [(), *repair_lines(problem.remedy.repair, Size(width - 1, 0), in_full=True)]
        else:
            if step := next_step_text(problem) if with_command else problem.next_step.says:
                lines += wrap_spans((("   next  ", TextRole.MUTED), (step, TextRole.ACCENT)), width - 1)
            alternatives = problem.remedy.repair.alternatives if problem.remedy.repair else ()
            for dismissal in filter(is_dismissal, alternatives):
                lines += muted_lines(alternative_text(dismissal), width - 1, 3)
            if problem.cause is Cause.STATE and not problem.remedy.repair:  # a deleted cluster may be retired
                for alternative in problem.remedy.steps[1:]:
                    lines += muted_lines(alternative_text(alternative), width - 1, 3)
    return lines


def next_step_text(problem: Problem) -> str:
    """Return what to do about a problem."""
    return str(problem.next_step) or "press r to read it again"


def cluster_title(cluster: Cluster) -> str:
    """Return a cluster's name and id."""
    name = cluster_name(cluster)
    if name == cluster.cluster_id:
        return name
    return f"{name} · {cluster.cluster_id}"


def _certificate_names(certificates: Certificates) -> str:
    documents = {
        "signing request": certificates.csr,
        "HSM": certificates.hsm,
        "AWS hardware": certificates.aws_hardware,
        "manufacturer hardware": certificates.manufacturer_hardware,
        "cluster": certificates.cluster,
    }
    return ", ".join(name for name, document in documents.items() if document)
