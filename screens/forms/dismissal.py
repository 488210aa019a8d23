"""The UI's form for `sync dismiss`, which says what the dismissal of an HSM accepts."""

from dataclasses import replace

from hsmctl.app.form_fields import FieldValues, Form, Layout, first
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation
from hsmctl.sync.rules.removing.hsm_dismissal import ACCEPTED_LOSS


def dismiss(situation: FormSituation) -> Layout:
    """Ask for the name and the reason."""
    generated = generated_layout(situation)

    def layout(values: FieldValues) -> Form:
        form = generated(values)
        if first({**situation.filled, **situation.typed, **values}, "name").startswith("hsm-"):
            return replace(form, note=f"This accepts {ACCEPTED_LOSS}.")
        return form

    return layout
