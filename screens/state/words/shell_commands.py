"""Makes the commands that the UI suggests runnable in a shell, by adding context, region and cluster.

The UI may have switched to another context or region than the shell's default, so a copied command must name them.
"""

from hsmctl.base.settings import Context
from hsmctl.cli.suggestions import shell_context_of_ui, with_runnable_commands


def for_shell[T](document: T, context: Context, cluster_id: str | None = None) -> T:
    """Return a text, or a structure with texts, whose embedded commands name this context.

    Args:
        cluster_id: The cluster for the commands that name none themselves.
    """
    return with_runnable_commands(document, shell_context_of_ui(context), cluster_id)
