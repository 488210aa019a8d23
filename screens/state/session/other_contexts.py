"""Lists and opens the contexts and regions that the UI can switch to with `:context` and `:region`.

The configuration file is read anew each time, so edits apply without a restart.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from hsmctl.base.errors import HsmctlError
from hsmctl.base.secret import Prompt, Secret
from hsmctl.base.settings import Context
from hsmctl.base.settings.loader import LAB, config_path, folders, load, read
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from hsmctl.cli.session import Session


@dataclass(frozen=True)
class OtherContexts:
    """The configured contexts, and the lab if there is one."""

    command: Session
    """The run of `hsmctl ui`; its options and environment apply to every context."""
    ask: Callable[[Prompt], Secret] | None = None
    """Prompts for secrets instead of the terminal. Even listing the regions can need an MFA code."""

    def contexts(self) -> Sequence[str]:
        """Return the sorted names of the configured contexts, including the lab's if there is a lab."""
        environ = self.command.environ
        has_lab = (folders(environ).lab_home / "context.toml").exists()
        names = list(self._configured_contexts())
        if has_lab:
            names.append(LAB)
        return sorted(names)

    def regions(self) -> Sequence[str]:
        """Return the regions named in the configuration; others can be typed."""
        contexts = self._configured_contexts().values()
        return sorted({context.region for context in contexts if context.region})

    def open(self, context: str | None, region: str | None) -> Connection:
        """Return the connection to another context or region; None means the current one.

        Raises:
            HsmctlError: it does not exist, or its configuration is invalid.
        """
        flags = self.command.flags
        if context is not None:
            flags = replace(flags, context=context, lab=False)
        if region:
            flags = replace(flags, region=region)
        connection = self.command.open_connection(load(flags, self.command.environ))
        if self.ask:
            connection.ask = self.ask
        return connection

    def _configured_contexts(self) -> Mapping[str, Context]:
        """Return the contexts of the file, or none while it is invalid; `open` reports that error."""
        try:
            return read(config_path(self.command.environ))
        except HsmctlError:
            return {}
