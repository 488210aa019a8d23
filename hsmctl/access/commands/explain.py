"""The command `explain`, which says what an error of PKCS#11, cloudhsm-cli or the SDK's log means.

It searches the given text, or standard input, for errors that hsmctl knows, and prints the meaning and the next step
for each. It needs neither AWS nor a cluster.
"""

import sys
from collections.abc import Iterator

import click

from hsmctl.base.command import advice_lines
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.text_file import MIB, decode_text, read_limited
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.host.rules.error_explanation import Explanation
from hsmctl.host.rules.error_explanation import explain as explained

_MAX_INPUT_BYTES = 64 * MIB


@verb(
    "explain",
    "hsmctl explain CKR_FUNCTION_FAILED",
    "hsmctl explain 0xA4",
    'hsmctl explain "Received error response code from Server. Response Code: 187"',
    "hsmctl explain - < /opt/cloudhsm/run/cloudhsm-pkcs11.log.2026-10-05",
)
@click.argument("text", nargs=-1, required=True)
def noun(session: Session, text: tuple[str, ...]) -> int:
    """Explain an error: a PKCS#11 name or number, a cloudhsm-cli message, or a log (`-` reads standard input).

    Exit 1 if nothing in the text is known.
    """
    error_text = _read_standard_input() if text == ("-",) else " ".join(text)
    explanations = explained(error_text)
    code = ExitCode.OK if explanations else ExitCode.NO
    return session.show_local(VIEW, explanations, code=code)


def _read_standard_input() -> str:
    """Read standard input, unless it is a terminal.

    Raises:
        UsageError: it is a terminal, or too long.
    """
    if sys.stdin.isatty():
        raise UsageError("explain -", "standard input is a terminal", "hsmctl explain - < FILE")
    return decode_text(
        read_limited(sys.stdin.buffer, "standard input", _MAX_INPUT_BYTES), "standard input", strict=False
    )


def _explanation_lines(explanations: tuple[Explanation, ...], _: Page) -> Iterator[str]:
    for explanation in explanations:
        yield f"{explanation.found}  ({explanation.source}; {explanation.page})"
        yield f"  {explanation.means}"
        yield from advice_lines("  next: ", explanation.next)


VIEW: View[tuple[Explanation, ...]] = View(
    schema="explain@1",
    document=tuple[Explanation, ...],
    lines=_explanation_lines,
    names=lambda explanations: [explanation.found for explanation in explanations],
    items=lambda explanations: explanations,
    nothing="unknown error; the log on the client host may say more: /opt/cloudhsm/run/cloudhsm-*.log*",
)
