"""The options --share-with, --use-quorum and --manage-quorum of the commands that create a key.

A command is decorated with `with_access_options`, calls `check_access` before it creates the key, and `grant_access`
afterwards. `sharing_lines` prints the result.
"""

import functools
from collections.abc import Callable

import click

from hsmctl.base.marks import Mark
from hsmctl.cli.parameters import Rare
from hsmctl.cli.session import Session
from hsmctl.host.rules.quorum import MAX_VALUE
from hsmctl.key.commands.key_table import KeySharing
from hsmctl.key.commands.token_options import TokenChoice
from hsmctl.key.rules.key_access import KeyAccess, parse_access
from hsmctl.token.rules.key import Key


def with_access_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the three options to a command, which receives them as one `KeyAccess` named `access`."""

    @functools.wraps(function)
    def call(
        session: Session,
        *,
        share_with: tuple[str, ...],
        use_quorum: int | None,
        manage_quorum: int | None,
        **typed: object,
    ) -> int:
        return function(session, access=parse_access(share_with, use_quorum, manage_quorum), **typed)

    approval_count = click.IntRange(2, MAX_VALUE)
    for option in (
        click.option(
            "--manage-quorum",
            cls=Rare,
            type=approval_count,
            metavar="N",
            help="Approvals needed to share, change or wrap the key. Default: as --use-quorum.",
        ),
        click.option(
            "--use-quorum",
            cls=Rare,
            type=approval_count,
            metavar="N",
            help="Approvals needed to use the key. Default: as --manage-quorum, else none.",
        ),
        click.option(
            "--share-with", metavar="USER", multiple=True, help="Crypto user who can use the key too; up to 7 times."
        ),
    ):
        option(call)
    return call


def check_access(choice: TokenChoice, access: KeyAccess, label: bytes, *, allow_duplicate: bool) -> None:
    """Refuse sharing or a quorum that the new key could not get, and print warnings about approvers and labels.

    A key that is shared with nobody needs no check, because it cannot have a quorum either.

    Args:
        allow_duplicate: Whether --allow-duplicate was given, which is refused for a shared key.
    """
    if not access.users:
        return
    from hsmctl.key.creating.sharing_and_quorum import NewKeyAccess  # slow to import, and rarely needed

    service = choice.session.connection.use(NewKeyAccess)
    for warning in service.check(choice.single_token()[0], access, label, allow_duplicate=allow_duplicate):
        choice.session.out.say("warning: " + warning)


def grant_access(choice: TokenChoice, key: Key, access: KeyAccess) -> KeySharing | None:
    """Share a new key or pair, and return what the cluster then reports; None if no sharing was asked for."""
    if not access.users:
        return None
    from hsmctl.key.creating.sharing_and_quorum import NewKeyAccess  # slow to import, and rarely needed

    return KeySharing.of(choice.session.connection.use(NewKeyAccess).share(choice.single_token()[0], key, access))


def sharing_lines(sharing: KeySharing | None) -> list[str]:
    """Return the line of output that names a new key's users and quorum; none if it is not shared."""
    if sharing is None:
        return []
    return [f"{Mark.REPORTED.glyph} Shared with {sharing.cells['shared with']}; quorum: {sharing.cells['quorum']}"]
