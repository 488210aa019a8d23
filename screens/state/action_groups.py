"""The groups of the menu of actions: first what fits the selected row, last what does not."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hsmctl.screens.state.command import Offer, UiCommand
from hsmctl.screens.state.command_list import COMMON, SESSION

_LEFT_OUT = ("actions", "line", "detail_down", "detail_up", "filter", "more")
_OF_EVERY_ROW = ("open", "fix", "describe", "copy", "copy_fix")
OF_THE_ROW = {
    "fleet": "check",
    "overview": "remove replace",
    "cluster": "remove replace",
    "hsm": "remove replace",
    "key": "mark use accept export wrap copy_keys sign verify mac encrypt decrypt derive csr selfsign issue set rename "
    "share unshare rotate disable enable delete export_certificate data_key decrypt_data_key public_values",
    "net": "next_hsm",
    "user": "password unlock repair replicate_user enable_mfa disable_mfa delete_user register",
    "backups": "restore copy_backup drill delete_backup restore_backup retain_backup release_backup share_backup "
    "unshare_backup inspect_backup",
    "clients": "remove_client probe configure fix_client install_ca",
    "token": "diff mechanisms test_token",
    "kms": "check_store repair_store connect_store disconnect_store delete_store kms_compare kms_usage kms_create "
    "kms_enable kms_disable kms_delete kms_undelete",
    "integration": "apply plan remove_integration",
    "operation": "resume abandon",
    "team": "break_lock",
    "lab": "inject",
}
"""By screen, the names of its own commands that act on the selected row."""


def grouped_actions(
    offers: Sequence[Offer], screen: UiCommand, selection: str | None, why_unfit: Callable[[UiCommand], str]
) -> dict[str, list[Offer]]:
    """Return the entries by the headings of their groups; in each, those that can run come first.

    `screen` is the command that opens the screen, and `selection` the name of its selected row, if any.
    """
    of_the_row = (*OF_THE_ROW.get(screen.name, "").split(), *_OF_EVERY_ROW)
    for_selection = f"For {selection}"
    unfit = f"Not for {selection or 'this row'}"

    def heading(command: UiCommand) -> str:
        if why_unfit(command):
            return unfit
        if selection and command.name in of_the_row:
            return for_selection
        if command not in COMMON or command.name in of_the_row:
            return screen.title
        if command.noun:
            return "Go to"
        return "Session" if command in SESSION else "View"

    groups: dict[str, list[Offer]] = {
        title: [] for title in (for_selection, screen.title, "Go to", "View", "Session", unfit)
    }
    for offer in sorted(offers, key=lambda offer: (bool(offer.why_not), offer.command in COMMON)):
        if offer.command.name not in _LEFT_OUT:
            groups[heading(offer.command)].append(offer)
    return {title: entries for title, entries in groups.items() if entries}
