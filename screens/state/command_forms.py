"""The shell commands as forms. The caller of the UI provides them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from hsmctl.base.errors import Conflict

if TYPE_CHECKING:
    from hsmctl.app.form_fields import FieldValues, Form, FormAnswer
    from hsmctl.connection import Connection


class CommandForms(Protocol):
    """Reads and runs forms of shell commands."""

    def form(self, path: Sequence[str]) -> Form:
        """Return the form of a command, such as `key generate`.

        Raises:
            Conflict: there is no such command.
        """
        ...

    def fill(self, connection: Connection, form: Form, filled: FieldValues) -> FormAnswer:
        """Run a filled-in form and return its result. It may take as long as the command does.

        Raises:
            HsmctlError: as the command itself.
        """
        ...


class NoCommandForms:
    """No forms."""

    def form(self, path: Sequence[str]) -> Form:
        """Refuse."""
        raise Conflict(" ".join(path), "forms are not available here", f"hsmctl {' '.join(path)} --help")

    def fill(self, connection: Connection, form: Form, filled: FieldValues) -> FormAnswer:  # noqa: ARG002 - what it would take
        """Refuse."""
        raise Conflict(" ".join(form.path), "forms are not available here", f"hsmctl {' '.join(form.path)} --help")
