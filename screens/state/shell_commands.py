"""Complete the commands that leave the UI for a shell."""

from __future__ import annotations

from typing import TypeVar

from hsmctl.base.settings import Context
from hsmctl.cli.session import shell_context_of_ui
from hsmctl.cli.suggestions import with_runnable_commands

T = TypeVar("T")


def for_shell(document: T, context: Context, cluster_id: str | None = None) -> T:
    """Return the document or text with commands for this context, whose region may have been switched in the UI."""
    return with_runnable_commands(document, shell_context_of_ui(context), cluster_id)
