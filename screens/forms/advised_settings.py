"""The form for the settings that a plan or an error advises, in the place of their `config set` commands."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hsmctl.screens.state.capitals import label_text
from hsmctl.screens.state.setting_advice import setting_label, settings_in, settings_in_words

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, first
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.base.settings.editor import ConfigFile
from hsmctl.base.settings.hints import BLANKS, FILE, PASSWORD_SOURCE
from hsmctl.base.settings.keys import dotted

_HELP = {"price_per_hour": "In USD for one HSM, such as 1.60."}
_PASSWORD_HELP = "Its place, never the password: secretsmanager:NAME, ssm:NAME or file:PATH."  # noqa: S105


def settings_form(commands: Sequence[Command]) -> Form:
    """Return a field for each word that these commands leave open, and a box for each command that is complete."""
    fields = {field.name: field for command in commands for field in _fields(command)}
    about = "What you leave empty stays as it is."
    if len(commands) == 1:
        about = "Fill in what the advice leaves open."
        fields = {name: replace(field, required=field.kind is not FieldKind.FLAG) for name, field in fields.items()}
    return Form(
        path=("save",), title="Save settings", help=about, fields=tuple(fields.values()), changes=False, plans=False
    )


def set_advised(commands: Sequence[Command], values: FieldValues, file: ConfigFile, context: str) -> None:
    """Make the settings of the commands whose fields are filled in, in the context with this name.

    Raises:
        UsageError: none is filled in, one only in part, or a value is invalid.
    """
    chosen = [command for command in commands if any(first(values, field.name) for field in _fields(command))]
    if not chosen:
        raise UsageError("Nothing to save", "fill in a field, or press esc")
    for command in chosen:
        for field in _fields(command):
            if not first(values, field.name):
                raise UsageError(field.label, "a value is required")
        for key, advised_value in settings_in(command).items():
            value = first(values, key) if isinstance(advised_value, Blank) else advised_value
            like = str(command.options.get("--like") or "")
            try:
                file.set(context, {_typed_key(key, values): value}, add=bool(command.options.get("--add")), like=like)
            except UsageError as error:
                raise UsageError(setting_label(key), error.why) from error


def _fields(command: Command) -> Iterator[Field]:
    settings = settings_in(command)
    open_sections = dict.fromkeys(filter(None, map(_open_section, settings)))
    for section in open_sections:
        noun = section.split(".")[-2].removesuffix("s")
        yield Field(name=section, label=label_text(noun), help=f"The name of the {noun}.")
    blanks = {key: value for key, value in settings.items() if isinstance(value, Blank)}
    for key, blank in blanks.items():
        says = _HELP.get(key, f"Write it like {blank}.")
        if blank == PASSWORD_SOURCE:
            says = _PASSWORD_HELP
        kind = FieldKind.FILE if blank == FILE else FieldKind.TEXT
        yield Field(name=key, kind=kind, label=setting_label(key), help=says)
    if not (blanks or open_sections):
        yield Field(name=" ".join(command.arguments), kind=FieldKind.FLAG, label="Set", help=settings_in_words(command))


def _open_section(key: str) -> str:
    """Return the beginning of a key up to the name that it leaves open, such as `tokens.NAME`; else empty."""
    parts = key.split(".")
    for index, part in enumerate(parts[:-1]):
        if part in BLANKS:
            return ".".join(parts[: index + 1])
    return ""


def _typed_key(key: str, values: FieldValues) -> str:
    """Return a key with the typed name in the place of the one that it leaves open."""
    section = _open_section(key)
    if not section:
        return key
    group = section.split(".")[:-1]
    return dotted((*group, first(values, section))) + key.removeprefix(section)
