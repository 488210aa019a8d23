"""The command `key delete`."""

import click

from hsmctl.cli.change import (
    OVERRIDES,
    ChangeOptions,
    changes,
    completable,
    may_break,
    run_change,
)
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.key.changing.delete import KeyDeletion
from hsmctl.key.commands.selection import (
    add_key_selection,
    change_scope,
    choose_keys,
    pair_option,
)
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.rules.wrap_options import LAST_UNWRAPPER_WAIVER
from hsmctl.token.rules.key_name import KeyPart


@verb(
    "delete",
    "hsmctl key delete old-kek --confirm 4d5e6f",
    "hsmctl key delete tls-2025 --pair --dry-run",
    "hsmctl key delete --filter 'tmp-* class:secret age:>90d' --dry-run",
    "hsmctl key delete 'pkcs11:object=tls;type=public' --now 'it was a test' --confirm 4d5e6f",
)
@add_key_selection
@pair_option
@click.option(
    "--now", metavar="REASON", default="", help="Delete keys that were not disabled for 7 days; the reason is logged."
)
@click.option(LAST_UNWRAPPER_WAIVER, metavar="REASON", default="", help=OVERRIDES[LAST_UNWRAPPER_WAIVER])
@changes
@may_break
@completable
@with_token_options
def delete_keys(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    keys: tuple[str, ...],
    terms: str,
    now: str,
    allow_last_unwrapper: str,
    *,
    pair: bool,
) -> int:
    """Delete keys permanently. Only a backup can restore them; the plan names the latest one."""
    selection = choose_keys(choice, keys, terms, KeyPart.NAMED, pair=pair)
    return run_change(
        session,
        options,
        lambda: selection.with_warnings(
            session.connection.use(KeyDeletion).plan_delete(
                change_scope(choice, selection.names), selection.pick, waiver_reason=now, seconds=choice.seconds
            )
        ).with_waivers({LAST_UNWRAPPER_WAIVER: allow_last_unwrapper}),
    )


verbs = (delete_keys,)
