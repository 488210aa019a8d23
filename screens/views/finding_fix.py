"""Let `f` open the fix of a finding that only one screen knows."""

from __future__ import annotations

import re

from hsmctl.screens.views.fix import fix_action

from hsmctl.base.fix import Fix

_BLANK = re.compile(r"( --[a-z-]+)? [A-Z][A-Z_]{2,}(?= |$)")
"""A word that the user is to replace, such as REGION, with its option."""


def finding_fix(hint: str) -> Fix:
    """Return the fix of a finding. What a command leaves blank is left for its form to ask."""
    if _BLANK.search(hint) and hint.startswith("hsmctl "):
        from hsmctl.screens.views.registry import commands_by_screen

        forms = (f"hsmctl {' '.join(command.form)} " for _, command in commands_by_screen() if command.form)
        if hint.startswith(tuple(forms)):
            hint = _BLANK.sub("", hint)
    return Fix.of_hint(hint)


def fix_title(fix: Fix) -> str:
    """Return what `f` does with a fix; empty if it has no command."""
    action = fix_action(fix)
    return action.title if action else ""
