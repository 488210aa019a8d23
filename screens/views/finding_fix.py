"""Let `f` open the fix of a finding that only one screen knows."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from hsmctl.screens.state.problem import Problem
from hsmctl.screens.views.fix import fix_of

from hsmctl.base.marks import Mark

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen

_BLANK = re.compile(r"( --[a-z-]+)? [A-Z][A-Z_]{2,}(?= |$)")
"""A word that the user is to replace, such as REGION, with its option."""


def finding_problem(screen: BaseScreen, mark: Mark, fix: str) -> Problem | None:
    """Return a finding as a problem; None without a fix. What a command leaves blank is left for its form to ask."""
    if not fix:
        return None
    if _BLANK.search(fix) and fix.startswith("hsmctl "):
        from hsmctl.screens.views.registry import commands_by_screen

        forms = (f"hsmctl {' '.join(command.form)} " for _, command in commands_by_screen() if command.form)
        fix = _BLANK.sub("", fix) if fix.startswith(tuple(forms)) else fix
    return Problem(mark=mark, brief="", text=fix, noun=screen.noun, fix=fix, cluster=screen.cluster)


def fix_title(problem: Problem | None) -> str:
    """Return what `f` does about a problem; empty if it has no command."""
    fix = fix_of(problem) if problem else None
    return fix.title if fix else ""
