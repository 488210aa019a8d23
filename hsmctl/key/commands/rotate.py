"""The command `key rotate`."""

from dataclasses import replace

import click

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.change import (
    ChangeOptions,
    changes,
    completable,
    may_break,
)
from hsmctl.cli.parameters import Completed
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.key.changing.rotate import KeyRotation
from hsmctl.key.commands.selection import (
    bundle_option,
    change_scope,
    run_with_bundle,
)
from hsmctl.key.commands.token_options import TokenChoice, allow_duplicate_option, with_token_options


@verb(
    "rotate",
    "hsmctl key rotate data-2026 --label data-2027",
    "hsmctl key rotate tls-2026 --label tls-2027 --disable-old --dry-run",
    "hsmctl key rotate orders-signer --rename-old orders-signer-2026",
)
@click.argument("key", type=Completed("key"))
@click.option("--label", help="Label of the new key.")
@click.option("--rename-old", metavar="LABEL", help="Give the old key this label, and the new key the old label.")
@click.option("--disable-old", is_flag=True, help="Disable the old key when every HSM has the new one.")
@allow_duplicate_option
@bundle_option
@changes
@completable
@may_break
@with_token_options
def rotate_key(
    session: Session,
    choice: TokenChoice,
    options: ChangeOptions,
    key: str,
    label: str | None,
    rename_old: str | None,
    bundle: str,
    *,
    disable_old: bool,
    allow_duplicate: bool,
) -> int:
    """Create a new key to replace an old one. It has the same type, size and uses, and is checked on every HSM.

    It gets the restrictions of the old key, and on a cluster its users and quorum. If they cannot be read, the command
    is refused.

    The old key is kept for data that it still has to decrypt. If you disable it, `key enable` restores its uses.
    """
    if (label is None) == (rename_old is None):
        why = "give --label or --rename-old" if label is None else "give --label or --rename-old, but not both"
        raise UsageError(
            "cannot name the new key",
            why,
            Command("key rotate", key, cluster=SAME_CLUSTER, options={"--label": Blank("NEW")}),
        )
    if rename_old is not None and disable_old:
        why = "with --rename-old, running programs still use the old key"
        raise UsageError("--disable-old", why, "omit it, and disable the old key when they have restarted")
    name = replace(choice.key_name(key), accepts_twin=True)  # the old key is not used

    def plan() -> Plan:
        scope = change_scope(choice, [name], bundle, allow_duplicate=allow_duplicate)
        rotation = session.connection.use(KeyRotation)
        if rename_old is not None:
            return rotation.plan_in_place(scope, name, rename_old, seconds=choice.seconds)
        return rotation.plan(scope, name, label or "", disable=disable_old, seconds=choice.seconds)

    return run_with_bundle(session, options, plan)


verbs = (rotate_key,)
