"""Sorts the entries of the actions menu (key `.`) under headings.

The commands for the selected row come first, then the screen's other commands, navigation, view and session, and last
the commands that do not apply to the row.
"""

from collections.abc import Callable, Sequence

from hsmctl.screens.state.commands.command import Offer, UiCommand
from hsmctl.screens.state.commands.command_list import COMMON, SESSION

_NOT_IN_MENU = ("actions", "line", "detail_down", "detail_up", "filter", "more")
_COMMON_ROW_COMMANDS = ("open", "fix", "describe", "copy", "copy_fix")
ROW_COMMANDS_BY_SCREEN = {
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
"""For each screen, the space-separated names of its commands that act on the selected row."""


def grouped_actions(
    offers: Sequence[Offer], screen: UiCommand, selection: str | None, why_unfit: Callable[[UiCommand], str]
) -> dict[str, list[Offer]]:
    """Return the menu's entries by heading. Within a group, the commands that can run come first.

    A command that does not apply to the row goes under "Not for …", and one that acts on the selected row under "For
    …". The screen's other commands go under its title. Those that every screen has (`COMMON`) go under "Go to" if they
    open a screen (`noun`), under "Session" if they are in `SESSION`, such as quit, and else under "View".

    Args:
        screen: The command that opens the current screen; it has the screen's name and title.
        selection: The name of the selected row, if any.
        why_unfit: Returns why a command does not apply to the selected row, or an empty string if it does.
    """
    row_command_names = (*ROW_COMMANDS_BY_SCREEN.get(screen.name, "").split(), *_COMMON_ROW_COMMANDS)
    selection_heading = f"For {selection}"
    unfit_heading = f"Not for {selection or 'this row'}"

    def heading(command: UiCommand) -> str:
        if why_unfit(command):
            return unfit_heading
        if selection and command.name in row_command_names:
            return selection_heading
        if command not in COMMON or command.name in row_command_names:
            return screen.title
        if command.noun:
            return "Go to"
        return "Session" if command in SESSION else "View"

    groups: dict[str, list[Offer]] = {
        title: [] for title in (selection_heading, screen.title, "Go to", "View", "Session", unfit_heading)
    }
    for offer in sorted(offers, key=lambda offer: (bool(offer.why_not), offer.command in COMMON)):
        if offer.command.name not in _NOT_IN_MENU:
            groups[heading(offer.command)].append(offer)
    return {title: entries for title, entries in groups.items() if entries}
