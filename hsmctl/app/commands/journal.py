"""The commands `journal verify` and `journal accept`."""

from collections.abc import Iterator

from hsmctl.app.commands.team import BREAK_GLASS, REASON, machine_lines
from hsmctl.app.team import JournalVerification, Team
from hsmctl.base.command import Blank, Command, advice_lines
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize
from hsmctl.cli.session import Session
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View


@verb("verify", "hsmctl journal verify", "hsmctl -c prod journal verify -o json")
@time_limited()
def verify(session: Session) -> int:
    """Verify that no journal record was changed or deleted; exit code 1 if one was.

    With a shared state, every entry of every machine is read from S3 and also compared with this machine's copy.
    """
    return _show(session, session.connection.use(Team).verify())


@verb("accept", "hsmctl -c prod journal accept --reason 'a lifecycle rule deleted old entries'", rare=True)
@REASON
@BREAK_GLASS
@time_limited()
def accept(session: Session, reason: str, break_glass: str) -> int:
    """Accept the loss of shared journal entries and continue.

    Holds and open operations can be missing afterwards: check them with your team.
    """
    session.connection.break_glass = break_glass
    session.out.changed = True
    return _show(session, session.connection.use(Team).accept(reason))


noun = Noun("journal", "Verify the journal, the audit trail of all changes.", verify, accept)


def _show(session: Session, verdict: JournalVerification) -> int:
    return session.show(VERDICT, verdict, code=ExitCode.NO if verdict.problems else ExitCode.OK)


def _lines(verdict: JournalVerification, page: Page) -> Iterator[str]:
    if verdict.problems:
        yield f"{Mark.BAD.glyph} {verdict.journal} is damaged"
        yield from (f"  {problem}" for problem in verdict.problems)
        yield from advice_lines("next: ", _next_step(verdict))
    else:
        conclusion = "no new damage found" if verdict.accepted else "all hashes match"
        yield f"{Mark.REPORTED.glyph} {verdict.journal}: {pluralize(verdict.records, 'record')}, {conclusion}"
    yield from (f"  accepted {damage}" for damage in verdict.accepted)
    yield from machine_lines(verdict.machines, page)


def _next_step(verdict: JournalVerification) -> str:
    if verdict.journal.startswith("s3://"):
        return "restore earlier versions of these objects, or: " + Command(
            "journal accept", cluster=None, options={"--reason": Blank("TEXT")}
        )
    return Command("doctor", cluster=None)


VERDICT: View[JournalVerification] = View(
    schema="journal.verify@1", document=JournalVerification, lines=_lines, names=lambda verdict: [verdict.journal]
)
