"""`Refusal`, the failed checks of a plan, of which its window shows one at a time."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.screens.state.commands.plan_offer import PlanFix, dismissal_in
from hsmctl.screens.state.words.plan_wording import PlanWording, with_fix_key
from hsmctl.screens.widgets.glyph import Spans, TextRole, keycap
from hsmctl.screens.widgets.plan_text import check_lines

_INDENT = ("  ", TextRole.PLAIN)


class Refusal:
    """The checks that keep a plan from running, the gravest first, and the one that is shown."""

    def __init__(self, checks: Sequence[Precondition], fixes: Mapping[str, PlanFix]) -> None:
        """Order the checks. `fixes` has those that a key runs, by the text of a check's advice."""
        self.checks = sorted(checks, key=_gravity)
        self._fixes = fixes
        self._position = 0

    def move(self, by: int) -> None:
        """Show another check; the first follows the last."""
        self._position = (self._position + by) % len(self.checks)

    @property
    def shown(self) -> Precondition:
        """The check that is shown."""
        return self.checks[self._position]

    @property
    def dismissal(self) -> PlanFix | None:
        """The dismissal that the shown check offers."""
        return self._fixes.get(dismissal_in(self.shown.fix) or "") if self.checks else None

    def show_next_fix(self) -> PlanFix | None:
        """Return the fix of the check that is shown, after moving on to one that has a fix; None if none has."""
        for _ in self.checks:
            if fix := self._fixes.get(self.shown.fix):
                return fix
            self.move(1)
        return None

    def lines(self, wording: PlanWording, width: int) -> Iterator[Spans]:
        """Yield the check that is shown, its fix, and the number of the others."""
        check = self.shown
        fix = self._fixes.get(check.fix)
        if fix:
            check = replace(check, fix=with_fix_key(check.fix, fix.shell_command, fix.title))
        if dismissal := self.dismissal:
            check = replace(check, fix=with_fix_key(check.fix, dismissal.shell_command, dismissal.title, "d"))
        yield from check_lines([wording.check(check)], width)
        if fix:
            yield _INDENT, *keycap("f", fix.title)
        if dismissal:
            yield _INDENT, *keycap("d", dismissal.title)
        if check.waiver and not self.checks[0].waiver:
            yield _INDENT, ("This can be waived only after check 1 passes.", TextRole.PLAIN)
        if len(self.checks) > 1:
            count = f"Failed check {self._position + 1} of {len(self.checks)}. "
            yield ()
            yield _INDENT, (count, TextRole.PLAIN), ("↑↓", TextRole.KEY), (" shows the others.", TextRole.PLAIN)


def _gravity(check: Precondition) -> tuple[bool, bool]:
    """Sort what cannot be waived first, and then what may lose keys."""
    may_lose_keys = check.marks.shows_loss or check.key in (SafetyCheck.LAST_COPY, SafetyCheck.MOST_KEYS)
    return bool(check.waiver), not may_lose_keys
