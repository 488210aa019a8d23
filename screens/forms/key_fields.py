"""Helpers for the UI's forms of `key` commands: the selected keys, free labels and file names, field order."""

import os
import re
from collections.abc import Collection
from dataclasses import replace
from itertools import count

from hsmctl.app.form_fields import Field, FieldValues, first
from hsmctl.base.marks import Mark
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.state.background.file_lookups import FILES
from hsmctl.screens.state.content.key_rows import KeyGroupRow
from hsmctl.token.rules.key import Key, text

_ONLY_IN_A_CLUSTER = ("cluster", "share_with", "use_quorum", "manage_quorum", "bundle")


def chosen_rows(situation: FormSituation) -> list[KeyGroupRow]:
    """Return the rows that the command is about; none if its keys were typed."""
    if not {"key", "keys"} & situation.filled.keys():
        return []
    return [row for row in situation.selected if isinstance(row, KeyGroupRow)]


def chosen_key(situation: FormSituation) -> Key | None:
    """Return the selected key; of a pair, the private one."""
    return next((row.key for row in chosen_rows(situation)), None)


def listed_labels(situation: FormSituation) -> frozenset[str]:
    """Return the labels of all listed objects."""
    rows = [row for row in situation.rows if isinstance(row, KeyGroupRow)]
    return frozenset(text(half.identity.label) for row in rows for half in row.halves)


def free_label(wanted: str, taken: Collection[str]) -> str:
    """Return the label, or the next that is free: after data-2026 comes data-2027, after web comes web-2."""
    if wanted not in taken:
        return wanted
    stem = wanted
    digits = "1"
    if numbered := re.fullmatch(r"(.*)-([0-9]{1,9})", wanted):
        stem, digits = numbered.groups()
    labels = (f"{stem}-{number:0{len(digits)}}" for number in count(int(digits) + 1))
    return next(label for label in labels if label not in taken)


def field_for_new_label(field: Field, wanted: str, taken: Collection[str], values: FieldValues) -> Field:
    """Return a field that suggests a free label, and says if the one entered is in use."""
    field = replace(field, suggested=free_label(wanted, taken), required=True, picks=())
    label = first(values, field.name)
    if not (label and taken):
        return field
    if label in taken:
        return replace(field, remark=(Mark.ATTENTION, "A key with this label exists"))
    return replace(field, remark=(Mark.REPORTED, "No listed key has this label"))


def file_stem(key: Key) -> str:
    """Return the key's label as the name of a file in the current folder."""
    return re.sub(r"[^\w.-]+", "-", str(key.identity)).strip(".-") or "key"


def output_file_field(situation: FormSituation, values: FieldValues, stem: str, suffix: str) -> Field:
    """Return the field `out`. It suggests a name that no file has, and refuses one that a file has.

    The suggestion is `stem` and `suffix`, with -2, -3 and so on between them if needed; an empty `stem` gives none. A
    name that was typed after `:` is not refused here, but left to the command.
    """
    field = replace(situation.form["out"], label="Save as", help="")
    if stem:
        name = f"{stem}{suffix}"
        numbers = count(2)
        while _exists(name):
            name = f"{stem}-{next(numbers)}{suffix}"
        field = replace(field, suggested=name)
    entered = first(values, "out")
    if _exists(entered) and entered != first(situation.typed, "out"):
        return replace(field, remark=(Mark.BAD, "This file exists; choose another name"))
    return field


def _exists(name: str) -> bool:
    """Return whether a file is known to exist; False if the file system does not answer in time.

    That is safe, because the command itself overwrites no file.
    """
    return FILES.ask(name, _is_taken, unknown=False)


def _is_taken(name: str) -> bool:
    return os.path.lexists(os.path.expanduser(name))  # noqa: PTH111 - Path.expanduser raises for an unknown user


def with_remaining_fields(situation: FormSituation, *main_fields: Field) -> tuple[Field, ...]:
    """Return the given fields, then the command's other ones, with the optional ones under "Advanced".

    Fields that the screen has filled in are left out, and typed ones are always shown.
    """
    names = {field.name for field in main_fields}
    other_fields = [
        replace(field, rare=not field.required) for field in situation.form.fields if field.name not in names
    ]
    fields = []
    for field in (*main_fields, *other_fields):
        if field.name in situation.filled:
            continue
        if field.name in situation.typed:
            fields.append(replace(field, hidden=False, rare=False))
        elif field.name in _ONLY_IN_A_CLUSTER and not (situation.cluster or situation.clusters):
            fields.append(replace(field, hidden=True))
        else:
            fields.append(field)
    return tuple(fields)
