"""The form with which the user accepts a key's lint findings until a date, on the Keys screen.

Each accepted finding becomes a `Waiver` in the context's settings: a rule id, the keys that it covers, a reason and an
end date. Audits then list the finding as accepted. Unlike most forms, this one runs no shell command.
"""

import glob
from collections.abc import Sequence
from dataclasses import replace
from datetime import date, timedelta
from functools import partial
from pathlib import Path

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, Pick, first
from hsmctl.base.errors import UsageError
from hsmctl.base.settings.editor import ConfigFile
from hsmctl.base.waiver import Waiver
from hsmctl.connection import Connection
from hsmctl.key.rules.lint_waivers import key_name
from hsmctl.screens.state.content.key_rows import KeyGroupRow
from hsmctl.screens.state.settings.saved_settings import is_saved, save_settings
from hsmctl.screens.state.words.capitals import capital

_USUAL_TERM = timedelta(days=90)
_LABEL = "label"
"""The scope of a waiver for all keys with the same label."""
_PLACE = "place"
"""The scope of a waiver for all keys of the cluster or token."""


def waiver_form(row: KeyGroupRow, place_name: str, today: date) -> Form:
    """Return the form for the findings on a key; `place_name` is that of its cluster or token."""
    findings = {violation.rule.rule_id: violation.saw for violation in row.violations}
    boxes = (
        Field(name=rule_id, kind=FieldKind.FLAG, label="Accept", help=capital(f"it {description}"), suggested="yes")
        for rule_id, description in findings.items()
    )
    scopes = [Pick(_PLACE, f"All keys of {place_name}")]
    if key_name(row.key):
        scopes.insert(0, Pick(_LABEL, "Keys with this label"))
    fields = (
        Field(name="reason", label="Reason", help="Auditors see it in the posture check.", required=True),
        Field(
            name="until",
            label="Until",
            help="After this day, the advice is shown again.",
            required=True,
            suggested=str(today + _USUAL_TERM),
            check=partial(_end_date_error, today),
        ),
        *boxes,
        Field(name="scope", label="For", help="A label counts in every cluster of the context.").as_choice(scopes),
    )
    introduction = "The key stays as it is, and audits list the finding as accepted."
    title = f"Accept the advice on {row.key.identity}"
    return Form(path=("accept",), title=title, help=introduction, fields=fields, changes=False, plans=False)


def typed_waivers(row: KeyGroupRow, place: str, values: FieldValues, today: date) -> list[Waiver]:
    """Return a waiver for each finding that is ticked in the filled-in form, without duplicates.

    The label is escaped, because `about` is read as a pattern with wildcards.

    Raises UsageError if a value is missing or invalid.

    Args:
        place: The id of the cluster, or the name of the token.
        values: The entered values of each field, by its name. A checkbox is named by its rule id, and is empty unless
            it is ticked.
    """
    reason = first(values, "reason").strip()
    until = first(values, "until").strip()
    if not reason:
        raise UsageError("Reason", "a value is required")
    if complaint := _end_date_error(today, until):
        raise UsageError("Until", complaint)
    waivers = []
    for violation in row.violations:
        covered_keys = place
        if first(values, "scope") == _LABEL:
            covered_keys = glob.escape(key_name(violation.key))
        if first(values, violation.rule.rule_id):
            rule_id = violation.rule.rule_id
            waivers.append(Waiver(rule=rule_id, about=covered_keys, reason=reason, until=date.fromisoformat(until)))
    if not waivers:
        raise UsageError("Accept", "tick at least one finding")
    return list(dict.fromkeys(waivers))


def add_waivers(connection: Connection, path: Path, waivers: Sequence[Waiver]) -> bool:
    """Apply the waivers from now on, and return whether they were also saved.

    They are saved only if the configuration file `path` has the context. Raises HsmctlError if that file cannot be
    changed.
    """
    context = connection.context
    if not is_saved(context, path):
        with_waivers = replace(context, waivers=(*context.waivers, *waivers))
        connection.use_settings(replace(connection.settings, context=with_waivers))
        return False

    def add(file: ConfigFile) -> None:
        for waiver in waivers:
            file.add_waiver(context.name, waiver)

    save_settings(connection, path, add)
    return True


def _end_date_error(today: date, text: str) -> str:
    """Return what is wrong with the typed end date, or an empty string if it is valid."""
    try:
        end = date.fromisoformat(text)
    except ValueError:
        return f"write a date such as {today + _USUAL_TERM}"
    if end < today:
        return "this day is over"
    return ""
