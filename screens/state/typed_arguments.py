"""Read what follows a `:` command as the arguments of its shell command."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence

import click

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, title
from hsmctl.base.errors import UsageError


def typed_values(form: Form, text: str, shorthand: Callable[[str], str] | None = None) -> FieldValues:
    """Return the values by field. `shorthand` names the field of a word that stands without its option.

    Raises:
        UsageError: the command does not take these arguments.
    """
    options, words = _parsed(form, text)
    values = {name: list(given) for name, given in options.items()}
    free = [field for field in form.fields if not field.option and field.name not in values]
    for word in words:
        name = shorthand(word) if shorthand else ""
        if not name and not free:
            raise _refusal(form, f"unexpected argument {word}")
        values.setdefault(name or (free[0] if free[0].several else free.pop(0)).name, []).append(word)
    for field in form.fields:
        _check(form, field, values.get(field.name, ()))
    return values


def is_complete(form: Form, values: FieldValues) -> bool:
    """Return whether every required field has a value."""
    return all(values.get(field.name) for field in form.fields if field.required)


def _parsed(form: Form, text: str) -> tuple[FieldValues, Sequence[str]]:
    """Return the values of the options, and the other words. Secrets are no options here: `:` lines are saved."""
    options = [
        _option(field) for field in form.fields if (field.option or field.name == "cluster") and not field.secret
    ]
    command = click.Command("", params=[*options, click.Argument(["_words"], nargs=-1)], add_help_option=False)
    try:
        found = command.make_context("", shlex.split(text)).params
    except click.ClickException as error:
        raise _refusal(form, error.format_message()) from None
    except ValueError as error:
        raise _refusal(form, str(error)) from None
    words = found.pop("_words")
    return {name: ("yes",) if given is True else given for name, given in found.items() if given}, words


def _option(field: Field) -> click.Option:
    names = [*(field.spellings or (f"--{field.name}",)), field.name]
    return click.Option(names, is_flag=True) if field.kind is FieldKind.FLAG else click.Option(names, multiple=True)


def _check(form: Form, field: Field, values: Sequence[str]) -> None:
    if len(values) > 1 and not field.several:
        raise _refusal(form, f"{title(field)} takes one value")
    for value in values:
        if field.choices and value not in field.choices:
            raise _refusal(form, f"{title(field)} {value} is not one of {', '.join(field.choices)}")


def _refusal(form: Form, why: str) -> UsageError:
    return UsageError(" ".join(form.path), f"{why[:1].lower()}{why[1:]}".rstrip("."), "press : and ↑ to correct it")
