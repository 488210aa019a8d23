"""The commands `key share` and `key unshare`."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import click

from hsmctl.base.errors import UsageError
from hsmctl.cli.change import (
    ChangeOptions,
    changes,
    completable,
    may_break,
)
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.host.rules.user import check_name
from hsmctl.key.changing.share import KeyShare
from hsmctl.key.commands.selection import (
    add_key_selection,
    bundle_option,
    bundle_path,
    change_scope,
    choose_keys,
    run_with_bundle,
)
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.rules.share_checks import SharingWanted
from hsmctl.token.rules.key_name import KeyPart

_OWNER_HELP = "Crypto user who owns the keys and logs in. Default: the configured one."


def _add_sharing_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the arguments and options that `share` and `unshare` have in common."""
    bundle_option(function)
    click.option("--owner", metavar="USER", default="", help=_OWNER_HELP)(function)
    click.option("--with", "users", metavar="USER", multiple=True, required=True, help="Crypto user; can be repeated.")(
        function
    )
    return add_key_selection(function)


@verb("share", "hsmctl key share tls-2027 --with web_cu", "hsmctl key share root-ca --with carol --bundle approve.json")
@_add_sharing_options
@changes
@completable
@with_token_options
def share_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    users: tuple[str, ...],
    owner: str,
    bundle: str,
) -> int:
    """Let other crypto users use keys of a cluster. This uses cloudhsm-cli on a client host.

    Public keys need no sharing. Only the owner can still change, wrap, share or delete a key.
    """
    wanted = SharingWanted(users=users, shared=True, bundle=bundle)
    return _change_sharing(session, _choice_for_owner(choice, owner), options, keys, terms, wanted)


@verb(
    "unshare",
    "hsmctl key unshare tls-2026 --with web_cu",
    "hsmctl key unshare --filter 'app-*' --with old_cu --dry-run",
    rare=True,
)
@_add_sharing_options
@changes
@completable
@may_break
@with_token_options
def unshare_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    users: tuple[str, ...],
    owner: str,
    bundle: str,
) -> int:
    """Stop sharing keys of a cluster with other crypto users. This uses cloudhsm-cli on a client host.

    Refused if an integration uses the key as such a user.
    """
    wanted = SharingWanted(users=users, shared=False, bundle=bundle)
    return _change_sharing(session, _choice_for_owner(choice, owner), options, keys, terms, wanted)


def _choice_for_owner(choice: TokenChoice, owner: str) -> TokenChoice:
    """Return the choice for a sharing change, which needs no PKCS#11 token and logs in as --owner if given.

    Raises UsageError if --owner is combined with --on, or with a different --crypto-user.
    """
    if not owner:
        return replace(choice, needs_token=False)
    if choice.name:
        raise UsageError("--owner and --on", "a token logs in as its own user", "use --cluster instead of --on")
    if choice.user not in ("", check_name(owner)):
        raise UsageError("--owner and --crypto-user", "they name different users", "give one of them")
    return replace(choice, needs_token=False, user=check_name(owner))


def _change_sharing(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: Sequence[str],
    terms: str,
    requested: SharingWanted,
) -> int:
    wanted = replace(
        requested, users=tuple(dict.fromkeys(map(check_name, requested.users))), bundle=bundle_path(requested.bundle)
    )
    with choice.explain_missing_key():  # here the choice has the user of --owner
        selection = choose_keys(choice, keys, terms, KeyPart.PRIVATE)
        return run_with_bundle(
            session,
            options,
            lambda: selection.with_warnings(
                session.connection.use(KeyShare).plan(
                    change_scope(choice, selection.names), selection.pick, wanted, seconds=choice.seconds
                )
            ),
        )


verbs = (share_keys, unshare_keys)
