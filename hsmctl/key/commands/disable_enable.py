"""The commands `key disable` and `key enable`."""

from hsmctl.cli.change import (
    ChangeOptions,
    changes,
    completable,
)
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.key.changing.disable_enable import KeyDisabling
from hsmctl.key.commands.selection import (
    add_key_selection,
    bundle_option,
    change_scope,
    choose_keys,
    pair_option,
    run_with_bundle,
)
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.token.rules.key_name import KeyPart


@verb("disable", "hsmctl key disable old-kek older-kek", "hsmctl key disable --filter 'tmp-*' --dry-run")
@add_key_selection
@pair_option
@bundle_option
@changes
@completable
@with_token_options
def disable_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    bundle: str,
    *,
    pair: bool,
) -> int:
    """Disable keys, to find out what still uses them before you delete them.

    `key enable` undoes it.
    """
    selection = choose_keys(choice, keys, terms, KeyPart.HALF, pair=pair)
    return run_with_bundle(
        session,
        options,
        lambda: selection.with_warnings(
            session.connection.use(KeyDisabling).plan_disable(
                change_scope(choice, selection.names, bundle), selection.pick, seconds=choice.seconds
            )
        ),
    )


@verb("enable", "hsmctl key enable old-kek")
@add_key_selection
@pair_option
@bundle_option
@changes
@completable
@with_token_options
def enable_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    bundle: str,
    *,
    pair: bool,
) -> int:
    """Enable disabled keys again. The journal of this machine has their previous uses."""
    selection = choose_keys(choice, keys, terms, KeyPart.HALF, pair=pair)
    return run_with_bundle(
        session,
        options,
        lambda: selection.with_warnings(
            session.connection.use(KeyDisabling).plan_enable(
                change_scope(choice, selection.names, bundle), selection.pick, seconds=choice.seconds
            )
        ),
    )


verbs = (disable_keys, enable_keys)
