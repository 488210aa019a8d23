"""The texts that the fleet screen, the list of all clusters, shows while it has no cluster to list.

That is the case before AWS has answered, after AWS has failed, and in an empty region.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age
from hsmctl.screens.state.facts.last_known import LastKnown
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.hints import error_hint
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign

_LAB_SUGGESTION = ("hsmctl lab up", "create a test cluster on this machine, without AWS; then hsmctl ui --lab")


def waiting_lines(last_known: LastKnown | None, now: datetime, width: int) -> list[Spans]:
    """Return the banner that is shown until AWS has answered."""
    if last_known is None:
        return verdict_lines(Mark.PENDING, "loading", "Asking AWS for the clusters", width)
    says = f"This is the state of {age(now, last_known.at)} ago. Asking AWS for the current one."
    return verdict_lines(Mark.PENDING, "last known", says, width)


def opening_tokens_lines(width: int) -> list[Spans]:
    """Return the first banner of a context that has only PKCS#11 tokens and does not use AWS."""
    return verdict_lines(Mark.PENDING, "loading", "Opening the tokens", width)


def last_known_lines(last_known: LastKnown | None) -> Sequence[Spans]:
    """Return the clusters as the previous run saw them, dimmed."""
    if last_known is None:
        return [()]
    lines: list[Spans] = []
    for cluster in last_known.clusters:
        lines.append(((f"{cluster.name}  ", TextRole.STRONG), (cluster.verdict, TextRole.MUTED)))
        lines += (((f"  {mark.glyph} ", TextRole.MUTED), (text, TextRole.MUTED)) for mark, text in cluster.lines)
    return lines or [()]


def no_cluster_lines(session: ContextSession) -> Sequence[Spans]:
    """Return the suggested next steps for a region that has no cluster."""
    steps = [
        ("+", "create a cluster"),
        (":region NAME", "look in another region"),
        (":context NAME", "look in another account"),
    ]
    if not session.lab:
        steps.append(_LAB_SUGGESTION)
    return ((), *_suggestion_lines(steps))


def aws_error_lines(error: HsmctlError, session: ContextSession) -> Iterator[Spans]:
    """Yield the error that prevented reading AWS, its hint, and the suggested next steps."""
    yield sign(Mark.UNREADABLE), (f" {error.what}: {error.why}", TextRole.PLAIN)
    yield ()
    hint = for_shell(error_hint(error), session.connection.context)
    yield ("► ", TextRole.ACCENT), (hint or "press r to try again", TextRole.PLAIN)
    yield ()
    when = "now" if isinstance(error, Unreachable) else "when that is fixed"
    show_settings: str = for_shell(Command("config show", cluster=None), session.connection.context)
    steps = [("r", f"try again {when}"), (show_settings, "show the account, region and profile in use")]
    if not session.connection.context.name:
        steps += [("hsmctl config setup", "connect to your clusters"), _LAB_SUGGESTION]
    elif session.lab and isinstance(error, Unreachable):
        steps.append(("hsmctl lab up", "start or repair the lab"))
    yield from _suggestion_lines(steps)


def _suggestion_lines(steps: Sequence[tuple[str, str]]) -> Iterable[Spans]:
    """Return pairs of a command and its description as two aligned columns."""
    margin = max(len(command) for command, _ in steps) + 2
    return [((command.ljust(margin), TextRole.ACCENT), (says, TextRole.MUTED)) for command, says in steps]
