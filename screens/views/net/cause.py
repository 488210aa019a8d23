"""Draws why a path is blocked and what repairs it, for the Network tab's pane and for the window that `f` opens."""

from collections.abc import Iterator, Sequence

from textual.geometry import Size

from hsmctl.base.command import Command, begins_with_aws
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant
from hsmctl.host.rules.probe import ProbeResult
from hsmctl.net.rules.finding import NetFinding, NetSeverity, NetVerdict, PairResult
from hsmctl.net.rules.probe_verdict import Agreement
from hsmctl.screens.state.content.reachability import Reachability, is_repair
from hsmctl.screens.state.words.capitals import capital, sentence
from hsmctl.screens.widgets.column import wrap_text
from hsmctl.screens.widgets.glyph import Spans, TextRole, keycap
from hsmctl.screens.widgets.tinted import tinted

_MARGIN = 8
"""Width of the labels, such as Cause and Fix."""
_LAB_NOTE = 'In the lab, first run: eval "$(hsmctl lab env)"'
_ONLY_LOOKS = "It only shows details."
_ASK_OWNER = "To repair this, ask the network's owner."

type Block = list[Spans]


def cause_lines(reachability: Reachability, pair: PairResult, room: Size, *, with_notes: bool = True) -> list[Spans]:
    """Return the causes of a path's problem with their fixes, the result of its test, and notes.

    A cause is shown with its whole command or not at all. If not even the first fits, it is shown with the key for its
    command. Notes and blank lines get the room that is left.
    """
    width = room.width
    causes = reachability.causes(pair)
    opening = _opening_blocks(reachability, pair, width)
    fixes = [_cause_block(reachability, pair, finding, width) for finding in causes]
    shown_count = len(fixes)
    closing = _closing_block(reachability, pair, shown_count, width)
    while shown_count > 1 and _height([*opening, *fixes[:shown_count], closing]) > room.height:
        shown_count -= 1
        closing = _closing_block(reachability, pair, shown_count, width)
    blocks = [block for block in (*opening, *fixes[:shown_count], closing) if block]
    if causes and _height(blocks) > room.height:
        blocks = [block for block in (*opening, _short_block(reachability, pair, causes, width)) if block]
    for block in _further_blocks(reachability, pair, width, with_notes=with_notes):
        if block and (not blocks or _height([*blocks, block]) <= room.height):
            blocks.append(block)
    has_blank_lines = with_notes and _height(blocks) + len(blocks) - 1 <= room.height
    lines: list[Spans] = []
    for block in blocks:
        if lines and has_blank_lines:
            lines.append(())
        lines += block
    return lines


def cause_title(reachability: Reachability, pair: PairResult) -> str:
    """Return the title of the pane, which promises a fix only if there is one."""
    client = reachability.client_name(pair)
    if any(map(is_repair, reachability.causes(pair))):
        return f"Cause and fix for {client}"
    if pair.primary or pair.hsm in reachability.hsm_problems or reachability.client_problem(pair):
        return f"Cause for {client}"
    return f"Notes on {client}"


def command_lines(reachability: Reachability, pair: PairResult) -> list[Spans]:
    """Return the commands that `f` copies, each below its cause. They are not wrapped."""
    findings = reachability.to_copy(pair)
    caution, _ = reachability.admissions.get(pair.client, ("", ""))
    notes = [caution, _LAB_NOTE if reachability.is_lab else ""]
    lines: list[Spans] = [((note, TextRole.WARN),) for note in notes if note]
    for finding in findings:
        if lines:
            lines.append(())
        lines.append(((_sentence(finding), TextRole.PLAIN),))
        lines.append(((finding.fix, TextRole.ACCENT),))
        if why := _why_no_fix(finding):
            lines.append(((why, TextRole.PLAIN),))
    if any(map(is_repair, findings)):
        lines += [(), (("Paste into a shell, and then press r to read the network again.", TextRole.MUTED),)]
    return lines


def _height(blocks: Sequence[Block]) -> int:
    return sum(map(len, blocks))


def _opening_blocks(reachability: Reachability, pair: PairResult, width: int) -> list[Block]:
    """Return what comes before the network's own causes: links that must be named, or a fault at an end of the path."""
    blocks = [_labelled_lines("Links", reachability.due_link_advice(pair), TextRole.PLAIN, width)]
    hsm_problem = None if pair.primary else reachability.hsm_problems.get(pair.hsm)
    for problem in filter(None, (reachability.client_problem(pair), hsm_problem)):
        cause = _labelled_lines("Cause", sentence(problem.says), TextRole.STRONG, width)
        blocks.append([*cause, *_fix_lines("Next", str(problem.next_step), width)])
    return blocks


def _cause_block(reachability: Reachability, pair: PairResult, finding: NetFinding, width: int) -> Block:
    """Return a cause with its command. hsmctl's own command for it, if there is one, takes the place of AWS's."""
    caution, own_command = reachability.admission(pair) if finding is pair.primary else ("", "")
    label = "Next"
    if is_repair(finding):
        label = "Fix"
    elif finding.only_shows_details:
        label = "Look"
    return [
        *_labelled_lines("Cause", _sentence(finding), TextRole.STRONG, width),
        *_labelled_lines("Note", caution, TextRole.WARN, width),
        *_fix_lines(label, own_command or finding.fix, width),
        *_labelled_lines("", _why_no_fix(finding), TextRole.MUTED, width),
    ]


def _short_block(reachability: Reachability, pair: PairResult, causes: Sequence[NetFinding], width: int) -> Block:
    """Return the first cause with the keys that show its fix and the other causes."""
    command_count = len(reachability.to_copy(pair))
    keys = keycap("f", "Next step")
    if command_count > 1:
        keys = keycap("f", f"Show and copy all {command_count} commands")
    elif command_count:
        keys = keycap("f", "Show and copy the command")
    keys += keycap("d", f"All {len(causes)} causes" if len(causes) > 1 else "Details")
    cause = _labelled_lines("Cause", _sentence(causes[0]), TextRole.STRONG, width)
    who_repairs = _why_no_fix(causes[0]).removeprefix(_ONLY_LOOKS).strip()
    why_no_fix = _labelled_lines("", who_repairs, TextRole.MUTED, width)
    return [*cause, *why_no_fix, ((" " * _MARGIN, TextRole.PLAIN), *keys)]


def _why_no_fix(finding: NetFinding) -> str:
    """Say that a finding's command repairs nothing, and who can if the path is known to be faulty."""
    if not finding.only_shows_details:
        return ""
    if finding.severity is NetSeverity.UNKNOWN:
        return _ONLY_LOOKS
    return f"{_ONLY_LOOKS} {_ASK_OWNER}"


def _closing_block(reachability: Reachability, pair: PairResult, shown_count: int, width: int) -> Block:
    """Return the keys that copy the commands and show the causes for which there is no room."""
    causes = reachability.causes(pair)
    commands = [finding.fix for finding in reachability.to_copy(pair)]
    hidden = causes[shown_count:]
    keys: Spans = ()
    if len(commands) > 1:
        verb = "Show and copy" if any(finding.fix in commands for finding in hidden) else "Copy"
        keys += keycap("f", f"{verb} all {len(commands)} commands")
    if any(finding.fix not in commands for finding in hidden):
        keys += keycap("d", f"All {len(causes)} causes")
    lines: Block = [((" " * _MARGIN, TextRole.PLAIN), *keys)] if keys else []
    if commands and reachability.is_lab:
        lines += _labelled_lines("Note", _LAB_NOTE, TextRole.PLAIN, width)
    return lines


def _further_blocks(reachability: Reachability, pair: PairResult, width: int, *, with_notes: bool) -> Iterator[Block]:
    """Yield what is shown only if there is room, the most important first."""
    yield _labelled_lines("Test", _test_result_text(reachability, pair), TextRole.PLAIN, width)
    if not reachability.due_link_advice(pair):
        yield _labelled_lines("Links", reachability.link_advice.get(pair.client, ""), TextRole.PLAIN, width)
    if not with_notes:
        return
    _, own_command = reachability.admission(pair)
    if own_command and pair.primary:
        lab_note = _LAB_NOTE if reachability.is_lab else ""
        yield _fix_lines("In AWS", pair.primary.fix, width) + _labelled_lines("", lab_note, TextRole.MUTED, width)
    for finding in pair.findings:
        if not finding.decides:
            yield _labelled_lines("Note", _sentence(finding), TextRole.PLAIN, width)


def _test_result_text(reachability: Reachability, pair: PairResult) -> str:
    """Return the result of the connection test and what follows from it; empty if there was none.

    `answer` is the result or the error of a probe that this screen ran, and `combined` compares that result with the
    analysis of the configuration. Without either, the stored result of an earlier probe is used.
    """
    answer = reachability.answer(pair)
    combined = reachability.combined_result(pair)
    if isinstance(answer, HsmctlError):
        return f"Could not test: {answer}"
    if answer and combined and combined.agreement is Agreement.AGREES and combined.verdict.value == pair.verdict.value:
        return f"{capital(probe_words(reachability, pair))}, as the configuration predicts."
    if combined:
        return capital(combined.sentence)
    if test := reachability.past_test(pair):
        return f"The last test, at {instant(test.at)}, {probe_words(reachability, pair)}: {test.why}"
    return ""


def probe_words(reachability: Reachability, pair: PairResult) -> str:
    """Return the result of the connection test in a few words, such as "connected in 1.2 ms"."""
    probe = reachability.answer(pair)
    if probe is None and (test := reachability.past_test(pair)):
        if test.verdict is not NetVerdict.REACHABLE:
            return "failed"
        return "passed without TLS" if reachability.lacks_tls_test(pair) else "passed"
    if not isinstance(probe, ProbeResult):
        return "could not test" if probe else "not tested"
    if reachability.mark(pair) is Mark.PROVED:
        result_text = "connected without TLS" if reachability.lacks_tls_test(pair) else "connected"
    else:
        result_text = probe.answer.replace("_", " ").replace("tls", "TLS")
    if probe.p50:
        return f"{result_text} in {probe.p50 * 1000:.1f} ms"
    return result_text


def _sentence(finding: NetFinding) -> str:
    ranges = ""
    if finding.ranges:
        ranges = f" This concerns {', '.join(finding.ranges)}."
    return capital(finding.sentence) + ranges


def _labelled_lines(label: str, text: str, text_role: TextRole, width: int) -> list[Spans]:
    lines: list[Spans] = []
    for line in wrap_text(text, max(20, width - _MARGIN)):
        lines.append(((f" {label:<{_MARGIN - 1}}", TextRole.MUTED), (line, text_role)))
        label = ""
    return lines


def _fix_lines(label: str, fix: str, width: int) -> list[Spans]:
    """Return the lines of a fix. A wrapped command gets backslashes, so that it can be pasted into a shell."""
    if not (begins_with_aws(fix) or isinstance(fix, Command)):
        return _labelled_lines(label, fix, TextRole.ACCENT, width)
    lines = _labelled_lines(label, fix, TextRole.ACCENT, width - 2)
    is_in_quotes = False
    for index, (margin, (text, text_role)) in enumerate(lines[:-1]):
        if text.count("'") % 2:
            is_in_quotes = not is_in_quotes
        if not is_in_quotes:  # inside quotes, a backslash would become part of the value
            lines[index] = margin, (f"{text} \\", text_role)
    return tinted(lines, TextRole.ACCENT)
