"""The commands that change KMS keys: `kms key create`, `import`, `enable`, `disable`, `delete` and `undelete`."""

import functools
import json
from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import read_text
from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.parameters import Completed, Rare, if_missing_option
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import TimeOption
from hsmctl.cli.verb import verb
from hsmctl.cluster.commands.cluster_change import parse_tags
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.kms.commands.options import run_waived, store_argument, waiver
from hsmctl.kms.existing import ExistingInKms
from hsmctl.kms.key_import import KmsImport
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.keys import KmsKeys
from hsmctl.kms.rules.importable import USAGES
from hsmctl.kms.rules.key import NewKmsKey, alias_name
from hsmctl.kms.store_checks import StoreChecks

_LONGEST_POLICY = 131_072
_key_argument = click.argument("kms_key")


def _new_key_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options that describe a new KMS key; the command gets their values as the parameter `new`."""

    @functools.wraps(function)
    def call(*values: object, alias: str, description: str, policy: str, tag: tuple[str, ...], **named: object) -> int:
        alias = alias and alias_name(alias)
        policy = policy and _read_policy(Path(policy))
        new = NewKmsKey(alias=alias, description=description, policy=policy, tags=parse_tags(tag))
        return function(*values, new=new, **named)

    for option in (
        click.option("--tag", cls=Rare, metavar="NAME=VALUE", multiple=True, help="Tag; can be repeated."),
        click.option(
            "--policy",
            cls=Rare,
            metavar="FILE",
            default="",
            help="Key policy; it or IAM must allow you kms:PutKeyPolicy. Default: IAM decides who has access.",
        ),
        click.option("--description", default="", help="Description of the KMS key."),
        click.option("--alias", metavar="NAME", default="", help="Alias of the KMS key."),
    ):
        option(call)
    return call


@verb("create", "hsmctl -c prod kms key create orders --alias invoices")
@store_argument
@_new_key_options
@if_missing_option
@changes
def create(session: Session, store: str | None, new: NewKmsKey, options: ChangeOptions, *, if_missing: bool) -> int:
    """Create a KMS key in a key store. Its AES-256 key is generated in the cluster and stays there."""
    use = session.connection.use

    def plan() -> Plan | Fulfilled:
        if if_missing and (fulfilled := use(ExistingInKms).find_key(store, new)):
            return fulfilled
        return use(KmsKeys).create(use(StoreChecks).find(store), new)

    return run_change(session, options, plan)


@verb(
    "import",
    "hsmctl -c prod kms key import --from archive-kek --alias archive --expires 365d",
    "hsmctl -c prod kms key import --from archive-kek --into alias/archive --expires never",
)
@click.option("--from", "key", metavar="KEY", type=Completed("key"), required=True, help="Key of the cluster or token.")
@click.option("--expires", metavar="WHEN", required=True, help="When KMS deletes its copy: 90d, a date, or never.")
@click.option("--into", metavar="KMS_KEY", help="Import into this KMS key, to renew it. Default: a new KMS key.")
@click.option("--for", "purpose", type=click.Choice(list(USAGES)), help="Purpose in KMS. Default: as on the HSM.")
@_new_key_options
@if_missing_option
@with_token_options
@changes
def import_key(
    session: Session,
    key: str,
    expires: str,
    into: str | None,
    purpose: str | None,
    new: NewKmsKey,
    choice: TokenChoice,
    options: ChangeOptions,
    *,
    if_missing: bool,
) -> int:
    """Import an extractable key of an HSM into KMS. The HSM wraps it, and only KMS can unwrap it.

    AES-256, HMAC, RSA and EC keys can be imported. No key store is needed. KMS has its own format for AES ciphertexts,
    so KMS and the HSM cannot decrypt each other's data, even with the same key.
    """
    if into is not None and if_missing:
        raise UsageError("--if-missing and --into", "they are mutually exclusive", "give only one")
    if into is not None and (purpose or new != NewKmsKey()):
        raise UsageError("--into", "--for, --alias, --description, --policy and --tag are for new keys", "omit them")
    use = session.connection.use
    name = choice.key_name(key)
    expiry = _parse_expiry(expires, session.connection.clock.now())

    def plan() -> Plan | Fulfilled:
        target = None if into is None else use(KmsKeyReader).find(into)
        source = use(KmsImport).source(choice.single_token(name.uri), name, choice.seconds)
        if target:
            return use(KmsImport).plan_import_into(source, target, expiry)
        if if_missing and (fulfilled := use(ExistingInKms).find_imported(source, new, purpose, expiry)):
            return fulfilled
        return use(KmsImport).plan_import_into_new(source, new, purpose, expiry)

    return run_change(session, options, plan)


@verb("enable", "hsmctl -c prod kms key enable alias/invoices")
@_key_argument
@changes
def enable(session: Session, kms_key: str, options: ChangeOptions) -> int:
    """Enable a KMS key."""
    use = session.connection.use
    return run_change(session, options, lambda: use(KmsKeys).enable(use(KmsKeyReader).find(kms_key)))


@verb("disable", "hsmctl -c prod kms key disable alias/invoices")
@_key_argument
@changes
def disable(session: Session, kms_key: str, options: ChangeOptions) -> int:
    """Disable a KMS key. Every call with it fails until it is enabled again."""
    use = session.connection.use
    return run_change(session, options, lambda: use(KmsKeys).disable(use(KmsKeyReader).find(kms_key)))


@verb("delete", "hsmctl -c prod kms key delete alias/invoices --confirm 7890ab")
@_key_argument
@click.option("--days", type=click.IntRange(7, 30), default=30, show_default=True, help="Waiting period in days.")
@waiver("--now")
@waiver("--allow-recent-use")
@changes
def delete(session: Session, kms_key: str, days: int, options: ChangeOptions, **why: str) -> int:
    """Schedule the deletion of a KMS key that is disabled and has not been used for 30 days."""
    use = session.connection.use
    return run_waived(session, options, why, lambda: use(KmsKeys).delete(use(KmsKeyReader).find(kms_key), days))


@verb("undelete", "hsmctl -c prod kms key undelete alias/invoices")
@_key_argument
@changes
def undelete(session: Session, kms_key: str, options: ChangeOptions) -> int:
    """Cancel the deletion of a KMS key during its waiting period."""
    use = session.connection.use
    return run_change(session, options, lambda: use(KmsKeys).undelete(use(KmsKeyReader).find(kms_key)))


def _parse_expiry(text: str, now: datetime) -> datetime | None:
    """Parse the value of `--expires`; return None for `never`.

    A duration must be in days or hours, because `90` and `6m` would be taken as seconds and minutes.
    """
    if text.strip().lower() == "never":
        return None
    invalid = UsageError(f"--expires {text}", "it is not a time such as 90d, 2027-06-30 or never", "--expires 365d")
    try:
        value = TimeOption().convert(text, None, None)
        expiry = value.moment or now + (value.ago or timedelta())
    except (click.BadParameter, OverflowError) as error:
        raise invalid from error
    if value.moment is None and not text.strip().endswith(("d", "h")):
        raise invalid
    return expiry.replace(second=0, microsecond=0)


def _read_policy(path: Path) -> str:
    """Read a key policy from a file, and return it as one line of JSON; raise UsageError if it is not a policy."""
    try:
        document = json.loads(read_text(path, _LONGEST_POLICY))
    except OSError as error:
        raise UsageError(f"key policy {path}", error.strerror or str(error), "name a readable file") from error
    except (ValueError, RecursionError) as error:
        raise UsageError(f"key policy {path}", f"it is not JSON: {error}", "correct the file") from error
    if not isinstance(document, dict) or "Statement" not in document:
        raise UsageError(f"key policy {path}", "the policy has no Statement element", "name a file with a policy")
    return json.dumps(document)


verbs = (create, import_key, enable, disable, delete, undelete)
