"""Turns a comparison of keys into problems that the terminal UI lists with those of `status`.

Keys whose worst cell is the same make one problem, as in "hsm-b lacks keys a, b and 40 more".
"""

import re
from collections.abc import Iterator, Sequence

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError, TimedOut
from hsmctl.base.evidence import Failed
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import join_first_names
from hsmctl.state.rules.past_check import Cell
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report

_SEVERITY_AND_CAUSE = {
    Cell.MISSING: (StatusSeverity.CRITICAL, Cause.MISSING),
    Cell.DIFFERENT: (StatusSeverity.CRITICAL, Cause.DIFFERS),
    Cell.ATTRIBUTES: (StatusSeverity.WARNING, Cause.DIFFERS),
    Cell.CHANGING: (StatusSeverity.PENDING, Cause.CHANGING),
    Cell.HEALING: (StatusSeverity.PENDING, Cause.CHANGING),
}
"""The severity and the cause for each state in which a key differs."""
_VERBS = {
    Cell.MISSING: ("lacks", "lack"),
    Cell.DIFFERENT: ("has a different key value for", "have different key values for"),
    Cell.ATTRIBUTES: ("has different attributes for", "have different attributes for"),
    Cell.CHANGING: ("may differ in", "may differ in"),
    Cell.HEALING: ("is still receiving", "are still receiving"),
}
"""The verb for each state, for one HSM or token and for several."""
_MOST_NAMED = 2
"""The most keys, HSMs or tokens that a sentence names."""
_ERRNO = re.compile(r"\[Errno -?\d+\] ")
"""Matches the number before an error of the operating system; the text after it says the same."""
_WAIT = Fix(command=Command("sync check", cluster=SAME_CLUSTER), says="wait a minute, then check again")
_KEEP_COPIES = Fix(
    command=Command("sync check", cluster=SAME_CLUSTER),
    says="Do not delete any copy; if this lasts, ask AWS Support. Check again in 15 min",
)
_TEST_CONNECTION = Fix(
    command=Command("net probe", cluster=SAME_CLUSTER), says="test the connection from the client hosts"
)


def comparison_problems(report: Report) -> tuple[Problem, ...]:
    """Return one problem for each kind of difference, and for each reason why HSMs or tokens could not be read.

    The `unsettled` keys are included as pending: those that changed during the check (CHANGING), and those that are so
    new that they may still be being copied (HEALING).
    """
    names = [reading.replica.name for reading in report.readings]
    rows_by_cell: dict[Cell, list[ComparedKey]] = {}
    for row in (*report.differences, *report.unsettled):
        rows_by_cell.setdefault(row.worst, []).append(row)
    differences = (_difference_problem(cell, rows, names) for cell, rows in rows_by_cell.items())
    return *differences, *_unreadable_problems(report)


def _difference_problem(cell: Cell, rows: Sequence[ComparedKey], names: Sequence[str]) -> Problem:
    """Return the problem for the keys whose worst state is `cell`, as in "hsm-b lacks key db-kek".

    Args:
        names: The names of the replicas, in the order of each row's cells.
    """
    affected = sorted(
        {name for row in rows for name, hsm_cell in zip(names, row.cells, strict=True) if hsm_cell is cell}
    )
    singular, plural = _VERBS[cell]
    verb = singular if len(affected) == 1 else plural
    noun = "key" if len(rows) == 1 else "keys"
    severity, cause = _SEVERITY_AND_CAUSE[cell]
    suggestion = _WAIT if cause is Cause.CHANGING else _KEEP_COPIES
    return Problem(
        topic=StatusTopic.KEYS,
        severity=severity,
        cause=cause,
        brief=f"{len(rows):,} {cell}",
        says=f"{_names_text(affected)} {verb} {noun} {_names_text([str(row.identity) for row in rows])}",
        discriminator=cell,
        hsms=tuple(affected),
        remedy=Remedy(suggestion=suggestion),
    )


def _unreadable_problems(report: Report) -> Iterator[Problem]:
    """Yield a problem for each reason why replicas could not be read.

    A replica that is `absent` is not expected to answer yet, such as an HSM that is being created, and is left out.
    """
    errors_by_reason: dict[str, dict[str, HsmctlError]] = {}
    for reading in report.unreadable:
        if not reading.replica.absent and isinstance(reading.outcome, Failed):
            error = reading.outcome.error
            errors_by_reason.setdefault(reason_of(error), {})[reading.replica.name] = error
    for reason, errors in errors_by_reason.items():
        names = tuple(errors)
        error = errors[names[0]]
        verb = "is" if len(names) == 1 else "are"
        fix = Fix.from_hint(error.hint)
        if isinstance(error, TimedOut):
            fix = _TEST_CONNECTION
        yield Problem(
            topic=StatusTopic.KEYS,
            severity=StatusSeverity.UNKNOWN,
            cause=Cause.UNREAD,
            brief=f"{len(names)} unreadable",
            says=f"{_names_text(names)} {verb} unreadable: {reason}",
            about=names[0],
            hsms=names,
            grade=None,
            remedy=Remedy(fix=fix),
            error=error,
        )


def reason_of(error: HsmctlError) -> str:
    """Return why an HSM or token could not be read, without its name."""
    return _ERRNO.sub("", error.why or error.what)


def _names_text(names: Sequence[str]) -> str:
    return join_first_names(names, _MOST_NAMED)
