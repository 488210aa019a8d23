"""Rewords a shell command's errors, advice and help for its form or plan window in the UI.

Those texts are written for the shell, as in "add --force" or "run hsmctl config set …". In a window they should name a
field or a key instead, as in 'tick "Force"' or "press ^s". A text is a string whose parts (`parts_of`) may be `Advice`
objects such as a `Command`; these are reworded by their structure, and plain parts by a regular expression. A
*repeated* command is advice to run the same command again with further options.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import partial

from hsmctl.app.form_fields import Field, FieldKind, Form
from hsmctl.base.command import (
    Advice,
    Blank,
    Command,
    OptionAdvice,
    OptionValue,
    for_cluster,
    join_text,
    option_values,
    parts_of,
    waive,
)
from hsmctl.base.errors import HsmctlError, TimedOut
from hsmctl.base.settings import Context
from hsmctl.base.shell_lines import posix_line
from hsmctl.screens.state.words.hints import error_hint
from hsmctl.screens.state.words.setting_advice import SET, adds_client_host, settings_in, settings_in_words
from hsmctl.screens.state.words.shell_commands import for_shell

_TO_NEW_CLIENT = "close this, then press @ and +"
_TO_SETTINGS = "press ^s"
_OPTION = re.compile(r"(?:\b(add|use|give|omit|leave out) )?(?<![\w-])(--[a-z][a-z-]*)(?: ([^\s,;-][^\s,;]*))?")
"""Matches an option in a sentence. Its groups are the verb before it, the option, and the word after it."""
_COMMAND_LINE = re.compile(r"\b(?:hsmctl|aws|cloudhsm-cli|openssl|configure-\w+) [^;,:]*$")
"""Matches a text that ends inside a command line, whose options must stay as they are."""
_PLACEHOLDER = re.compile(r"[A-Z_]{2,}\.?")
_UI_COMMANDS = {"--break-glass": ":arm", "--context": ":context", "--region": ":region", "--lab": ":context lab"}
"""The options that no form has, with the command of the UI that does the same."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WindowWording:
    """Rewords the texts of one command. What it returns is only to be shown."""

    verb: str = ""
    """The command, such as `hsm add`."""
    fields: Sequence[Field] = ()
    """The fields that the command's form shows."""
    options: Sequence[Field] = ()
    """The fields for all its options, also those that the form leaves out."""
    settings: Sequence[Command] = ()
    """The `config set` commands that the window can carry out on ctrl+s."""
    is_plan: bool = False
    """Whether the text stands in a plan, from which escape leads to the form."""
    context: Context | None = None
    """The context that the remaining shell commands name."""
    cluster_id: str = ""

    def reword(self, text: str, *, is_advice: bool = False, waiver: str | None = None) -> str:
        """Return the text as the window shows it.

        Args:
            is_advice: Whether an option at the start of a clause is an instruction to set it.
            waiver: The option that overrides a failed check; the window asks for a reason instead of it.
        """
        reworded = ""
        for part in parts_of(text):
            equivalent_fields = self._fields_set_by(part)
            if (
                equivalent_fields
                and not self.is_plan
                and all(_quoted_label(field) in reworded for field in equivalent_fields)
            ):
                reworded = reworded.rsplit(", or ", 1)[0]  # the setting was another way to the same field
            elif equivalent_fields:
                reworded += self._join_form_instructions(map(_instruction, equivalent_fields))
            else:
                reworded += self._reword_part(part, is_advice=is_advice, waiver=waiver)
        return reworded

    def error_text(self, error: HsmctlError) -> str:
        """Return an error and its next step in one line."""
        hint = error_hint(error)
        if not isinstance(error, TimedOut):
            hint = self.reword(hint, is_advice=True)
        return join_text(" · ", (self.reword(str(error)), hint))

    def missing_fields(self, advice: Iterable[str]) -> list[Field]:
        """Return the fields that these texts name and the form lacks. The cluster of a form cannot be changed."""
        present_names = {"cluster", *(field.name for field in self.fields)}
        return [field for field in self.named_fields(advice) if field.name not in present_names]

    def named_fields(self, advice: Iterable[str]) -> list[Field]:
        """Return the fields for the options that these texts name."""
        named_options: set[str] = set()
        for text in advice:
            for part in parts_of(text):
                if isinstance(part, Command) and self._is_repeated(part):
                    named_options.update(_added_options(part))
                elif not isinstance(part, Advice):
                    matches = _OPTION.finditer(part)
                    named_options.update(match[2] for match in matches if not _is_in_command_line(match))
        return [field for field in self.options if named_options.intersection(field.spellings)]

    def _reword_part(self, part: str, *, is_advice: bool, waiver: str | None) -> str:
        if isinstance(part, OptionAdvice):
            return part.in_window
        if not isinstance(part, Advice):
            return _OPTION.sub(partial(self._reword_option, is_advice=is_advice), part)
        if isinstance(part, Command) and part.verb == SET:
            return self._settings_instruction(part)
        if isinstance(part, Command) and self._is_repeated(part):
            return self._repeat_instruction(part, waiver)
        if isinstance(part, Command) and part.verb == "key disable" and part.arguments:
            return _disabling_instruction(part)
        return self.shell_line(part)

    def shell_line(self, command: str) -> str:
        """Return a command with the window's context and cluster."""
        if self.context:
            return for_shell(command, self.context, self.cluster_id)
        return for_cluster(command, self.cluster_id)

    def _settings_instruction(self, command: Command) -> str:
        if adds_client_host(command):
            return _TO_NEW_CLIENT
        if command in self.settings:
            return _TO_SETTINGS
        return f"in the configuration file, set {settings_in_words(command)}"

    def _is_repeated(self, command: Command) -> bool:
        return command.repeats and command.verb == self.verb

    def _repeat_instruction(self, command: Command, waiver: str | None) -> str:
        """Return how to add a repeated command's options in the form, which keeps the values typed so far."""
        options = _added_options(command)
        if waiver and waiver in options:
            return waive(waiver).in_window
        instructions = []
        for option, value in options.items():
            field = self._field_of(option)
            values = option_values(value)
            if field is None:  # such as the confirmation of another cluster
                return "press esc and type :" + posix_line(t"{command.verb.split()} {command.arguments}").rstrip()
            if values and not any(isinstance(word, Blank) for word in values):
                instructions.append(f"{_instruction(field)} with {' '.join(values)}")
            else:
                instructions.append(_instruction(field))
        return self._join_form_instructions(instructions or ["try again"])

    def _join_form_instructions(self, instructions: Iterable[str]) -> str:
        """Join instructions for the form; in a plan's window, begin with the key that leads back to it."""
        if self.is_plan:
            return " and ".join(("press esc", *instructions))
        return " and ".join(instructions)

    def _field_of(self, option: str) -> Field | None:
        """Return the field of an option. One that the form lacks will be added outside "Advanced"."""
        added_fields = (replace(field, rare=False) for field in self.options)
        return next((field for field in (*self.fields, *added_fields) if option in field.spellings), None)

    def _fields_set_by(self, advice: str) -> list[Field]:
        """Return the fields that do all that a `config set` does; none for any other text."""
        if not isinstance(advice, Command) or advice.verb != SET:
            return []
        shown_fields = [field for field in self.fields if not field.hidden]
        # `field.setting` is a pattern for the configuration keys that the field sets or makes unnecessary.
        setters = [[field for field in shown_fields if fnmatchcase(key, field.setting)] for key in settings_in(advice)]
        if not all(setters):
            return []
        return [field for fields_of_key in setters for field in fields_of_key]

    def _reword_option(self, match: re.Match[str], *, is_advice: bool) -> str:
        """Reword one match of `_OPTION`, so that it names the option's field.

        `omit --label` becomes 'clear "Label"', and `use --size 256` becomes 'set "Size" to 256'.
        """
        verb, option, word = match.groups("")
        if _is_in_command_line(match):
            return match[0]
        field = self._field_of(option)
        if field is None:
            return match[0].replace(option, _UI_COMMANDS.get(option, option), 1)
        if _PLACEHOLDER.fullmatch(word) and word not in field.choices:
            word = ""
        if verb in ("omit", "leave out"):
            return join_text(" ", ("clear", _quoted_label(field), word))
        preceding_text = match.string[: match.start()]
        begins_advice = is_advice and (not preceding_text or preceding_text.endswith((", or ", "; or ", ": ")))
        if not (verb or begins_advice):
            return join_text(" ", (_quoted_label(field), word))
        if word in field.choices or (word and not word.isalpha()):
            return f"set {_quoted_label(field)} to {word}"
        return join_text(" ", (_instruction(field), word))


def with_fields_named(form: Form, options: Sequence[Field]) -> Form:
    """Return the form with help texts that name fields by their labels. `options` are all those of its command."""
    reword = WindowWording(fields=form.fields, options=options).reword
    fields = []
    for field in form.fields:
        if "--" in field.help:
            field = replace(field, help=reword(field.help), usual=reword(field.usual))
        fields.append(field)
    return replace(form, help=reword(form.help), fields=tuple(fields))


def _disabling_instruction(command: Command) -> str:
    """Return how the UI disables a key. A URI or a reference is no name that its list shows."""
    name = command.arguments[0]
    if isinstance(name, Blank) or name.startswith(("pkcs11:", "0x")):
        name = "that key"
    return f"select {name} in Keys and press D"


def _added_options(command: Command) -> dict[str, OptionValue]:
    """Return the options of a repeated command, without those that were typed."""
    typed_options = {}
    if command.context and command.context.typed:
        typed_options = dict(command.context.typed.options)
    return {option: value for option, value in command.options.items() if value and typed_options.get(option) != value}


def _is_in_command_line(option: re.Match[str]) -> bool:
    return _COMMAND_LINE.search(option.string[: option.start()]) is not None


def _instruction(field: Field) -> str:
    verb = "tick" if field.kind is FieldKind.FLAG else "fill in"
    where = " under Advanced" if field.rare else ""
    return f"{verb} {_quoted_label(field)}{where}"


def _quoted_label(field: Field) -> str:
    return f'"{field.label}"'
