"""The form with which the operator accepts a key's lint findings, such as "is extractable".

The Keys tab opens the form for the selected key.
"""

from collections.abc import Callable

from hsmctl.app.form_fields import FieldValues, FormAnswer
from hsmctl.screens.forms.waiver import add_waivers, typed_waivers, waiver_form
from hsmctl.screens.frame.data_screen import DataScreen
from hsmctl.screens.state.content.key_rows import KeyGroupRow
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.form_window import FormWindow
from hsmctl.token.rules.replica import Replica


def ask_to_accept(screen: DataScreen, row: KeyGroupRow, replica: Replica, accepted: Callable[[], object]) -> None:
    """Open the form that waives the findings of a key, and save the waivers.

    Args:
        replica: The HSM or token that listed the key. The waivers apply to its cluster, or to the token.
        accepted: Called once the waivers are in effect.
    """
    connection = screen.session.connection
    path = screen.hsmctl_app.config_file
    today = connection.clock.now().date()
    cluster_or_token = replica.cluster_id or replica.name

    def accept(values: FieldValues) -> FormAnswer:
        waivers = typed_waivers(row, cluster_or_token, values, today)
        says = f"Accepted until {waivers[0].until}, and saved in {path}"
        if not add_waivers(connection, path, waivers):
            says = "Accepted until you quit: this context is not in the configuration file"
        return FormAnswer(lines=(says,))

    def show_result(answer: object) -> None:
        if isinstance(answer, FormAnswer):
            screen.notify(answer.lines[0], markup=False)
            accepted()

    form = waiver_form(row, cluster_name(screen.cluster) if screen.cluster else cluster_or_token, today)
    screen.app.push_screen(FormWindow(form, {}, accept, note="It becomes a waiver in the configuration."), show_result)
