"""The form for the settings that a plan advises, in the place of their `config set` commands."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from hsmctl.screens.state.capitals import label_text

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, first
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.base.secret import SOURCE_FORMS
from hsmctl.base.settings.editor import ConfigFile
from hsmctl.base.settings.hints import PASSWORD_SOURCE

_HELP = {"price_per_hour": "In USD for one HSM, such as 1.60."}


def settings_form(commands: Sequence[Command]) -> Form:
    """Return a field for each value that these commands leave open, and a box for each command that is complete."""
    fields = {field.name: field for command in commands for field in _fields(command)}
    about = "What you leave empty stays as it is. The plan is then made again."
    return Form(
        path=("save",), title="Save settings", help=about, fields=tuple(fields.values()), changes=False, plans=False
    )


def set_advised(commands: Sequence[Command], context: str, values: FieldValues, file: ConfigFile) -> None:
    """Make the settings of the commands whose fields are filled in.

    Raises:
        UsageError: none is filled in, one only in part, or a value is invalid.
    """
    chosen = [command for command in commands if any(first(values, field.name) for field in _fields(command))]
    if not chosen:
        raise UsageError("Nothing to save", "fill in a field, or press esc")
    for command in chosen:
        settings = _settings(command)
        for field in _fields(command):
            if not first(values, field.name):
                raise UsageError(field.label, "a value is required")
            if field.kind is FieldKind.TEXT:
                settings[field.name] = first(values, field.name)
        like = str(command.options.get("--like") or "")
        file.set(context, settings, add=bool(command.options.get("--add")), like=like)


def _settings(command: Command) -> dict[str, str]:
    return dict(zip(command.arguments[::2], command.arguments[1::2], strict=True))


def _fields(command: Command) -> Iterator[Field]:
    settings = _settings(command)
    blanks = {key: value for key, value in settings.items() if isinstance(value, Blank)}
    for key, blank in blanks.items():
        says = _HELP.get(key, f"Write it like {blank}.")
        if blank == PASSWORD_SOURCE:
            says = f"Its place, never the password: {SOURCE_FORMS}."
        yield Field(name=key, label=_label(key), help=says)
    if not blanks:
        says = ", ".join(f"{_label(key)}: {value or 'none'}" for key, value in settings.items())
        yield Field(name=" ".join(command.arguments), kind=FieldKind.FLAG, label="Set", help=says)


def _label(key: str) -> str:
    """Return a dotted key in words, such as "Password of batch_cu" or "Sudo of app1"."""
    *above, name = key.split(".")
    if above[-1:] == ["passwords"]:
        return f"Password of {name}"
    words = label_text(name.replace("_", " "))
    if above:
        return f"{words} of {above[-1]}"
    return words
