"""Builds and applies the form that replaces `hsmctl config set` commands advised by a plan or an error.

Such a command may have `Blank` words that the user must supply: a value such as `FILE`, or a name in a key such as
`tokens.NAME.password`. Each blank becomes a field, and a command without blanks becomes a check box.
`frame/settings_prompt.py` opens the form on ctrl+s.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, first
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.base.settings.editor import ConfigFile
from hsmctl.base.settings.hints import BLANKS, FILE, PASSWORD_SOURCE
from hsmctl.base.settings.keys import dotted_name
from hsmctl.screens.forms.password_choice import PLACES, with_password_choice
from hsmctl.screens.state.words.capitals import label_text
from hsmctl.screens.state.words.setting_advice import setting_label, settings_in, settings_in_words

_HELP = {"price_per_hour": "In USD for one HSM, such as 1.60."}
_PASSWORD_HELP = f"Never the password itself, but {PLACES}."
_CHOICE_HELP = "A typed password is asked for when it is needed, so a scheduled check cannot use it."


def settings_form(commands: Sequence[Command]) -> Form:
    """Return a form with a field for each blank in these commands, and a check box for each complete one."""
    fields = {field.name: field for command in commands for field in _command_fields(command)}
    introduction = "What you leave empty stays as it is."
    if len(commands) == 1:
        introduction = "Fill in what the advice leaves open."
        fields = {name: replace(field, required=field.kind is not FieldKind.FLAG) for name, field in fields.items()}
    return Form(
        path=("save",),
        title="Save settings",
        help=introduction,
        fields=tuple(fields.values()),
        changes=False,
        plans=False,
    )


def settings_layout(form: Form, values: FieldValues) -> Form:
    """Return a form of settings in which each password is chosen as typed or stored."""
    for field in form.fields:
        if field.takes == PASSWORD_SOURCE:
            if_empty = "" if field.required else "Leave it"
            form = with_password_choice(form, field, values, help_text=_CHOICE_HELP, if_empty=if_empty)
    return form


def set_advised(commands: Sequence[Command], values: FieldValues, file: ConfigFile, context: str) -> None:
    """Set in `file`, in the context named `context`, the values of the commands whose fields are filled in.

    A command's option `--add` adds to a list instead of replacing it, and `--like` names the cluster whose settings a
    new cluster's settings start from.

    Raises UsageError if no command is filled in, one only in part, or a value is invalid.

    Args:
        values: The texts of the form that `settings_form` made for these commands, by field name.
    """
    filled_commands = [
        command for command in commands if any(first(values, field.name) for field in _command_fields(command))
    ]
    if not filled_commands:
        raise UsageError("Nothing to save", "fill in a field, or press esc")
    for command in filled_commands:
        for field in _command_fields(command):
            if not first(values, field.name):
                raise UsageError(field.label, "a value is required")
        for key, advised_value in settings_in(command).items():
            value = first(values, key) if isinstance(advised_value, Blank) else advised_value
            like = str(command.options.get("--like") or "")
            try:
                file.set(context, {_typed_key(key, values): value}, add=bool(command.options.get("--add")), like=like)
            except UsageError as error:
                raise UsageError(setting_label(key), error.why) from error


def _command_fields(command: Command) -> Iterator[Field]:
    """Yield the fields that one `config set` needs: first for blank names in its keys, then for blank values.

    A *section* here is the start of a dotted key up to its blank name. So `tokens.NAME.password` with a blank value
    gives two fields: `tokens.NAME`, labelled "Token", and the password.
    """
    settings = settings_in(command)
    open_sections = dict.fromkeys(filter(None, map(_prefix_up_to_blank, settings)))
    for section in open_sections:
        noun = section.split(".")[-2].removesuffix("s")
        yield Field(name=section, label=label_text(noun), help=f"The name of the {noun}.")
    blanks = {key: value for key, value in settings.items() if isinstance(value, Blank)}
    for key, blank in blanks.items():
        help_text = _HELP.get(key, f"Write it like {blank}.")
        if blank == PASSWORD_SOURCE:
            help_text = _PASSWORD_HELP
        kind = FieldKind.FILE if blank == FILE else FieldKind.TEXT
        yield Field(name=key, kind=kind, label=setting_label(key), help=help_text, takes=blank)
    if not (blanks or open_sections):
        yield Field(name=" ".join(command.arguments), kind=FieldKind.FLAG, label="Set", help=settings_in_words(command))


def _prefix_up_to_blank(key: str) -> str:
    """Return a dotted key up to its blank name, such as `tokens.NAME`; empty if it has no blank."""
    parts = key.split(".")
    for index, part in enumerate(parts[:-1]):
        if part in BLANKS:
            return ".".join(parts[: index + 1])
    return ""


def _typed_key(key: str, values: FieldValues) -> str:
    """Return the dotted key with its blank name replaced by what the user typed."""
    section = _prefix_up_to_blank(key)
    if not section:
        return key
    group = section.split(".")[:-1]
    return dotted_name((*group, first(values, section))) + key.removeprefix(section)
