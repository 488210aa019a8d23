"""The commands `kms key list` and `kms key usage`, which only read.

They cover KMS keys in CloudHSM key stores and KMS keys with imported material; `KmsKeyReader` fetches the data.
`--compare` finds backing keys that are missing, and orphans whose KMS key was deleted.

A result's `unknown` has a sentence for each thing that could not be read. These are printed as warnings and give the
exit code PARTIAL (6), unless a key has a problem, which gives NO (1).
"""

from collections.abc import Iterator

import click

from hsmctl.base.command import advice_lines
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.text_format import instant
from hsmctl.cli.admin_options import AdminOptions, admin_options
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.time_options import TimeOption
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.kms.commands.options import admin_access, store_argument
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.rules.key_list import Backing, KmsKeyEntry, KmsKeyList
from hsmctl.kms.rules.usage import KeyCaller, KmsKeyUsage
from hsmctl.kms.store_checks import StoreChecks


@verb("list", "hsmctl --lab kms key list", "hsmctl -c prod kms key list orders --compare")
@store_argument
@click.option("--compare", is_flag=True, help="Log in as admin, and find missing and orphaned keys in the cluster.")
@admin_options(approved=False)
@time_limited()
def list_keys(session: Session, store: str | None, reach: AdminOptions, *, compare: bool) -> int:
    """List the KMS keys of one key store, or those of all key stores and the imported ones.

    Exit 1 if key material is missing, orphaned or expires within 14 days, or a key store with keys has failed; 6 if
    something could not be read.
    """
    use = session.connection.use
    # A store's name, --cluster or --compare selects one key store. Without them, all stores and imported keys are
    # listed.
    key_store = use(StoreChecks).find(store, reach.cluster) if store or reach.cluster or compare else None
    if key_store and compare:
        key_list = use(KmsKeyReader).compare(key_store, admin_access(session, reach, key_store.cluster_id))
    else:
        key_list = use(KmsKeyReader).list(
            (key_store,) if key_store else session.connection.key_stores.all(), imported=key_store is None
        )
    is_partial = key_list.unknown or any(entry.backing is Backing.UNKNOWN for entry in key_list.entries)
    if any(entry.problem for entry in key_list.entries):
        code = ExitCode.NO
    elif is_partial:
        code = ExitCode.PARTIAL
    else:
        code = ExitCode.OK
    return session.show(LIST, key_list, region=session.connection.account.region, warnings=key_list.unknown, code=code)


@verb("usage", "hsmctl -c prod kms key usage alias/orders --since 24h")
@click.argument("kms_key")
@click.option("--since", type=TimeOption(), default="30d", show_default=True, help="Start; at most 90 days ago.")
@time_limited()
def usage(session: Session, kms_key: str, since: TimeOption.Value) -> int:
    """Show when a KMS key was last used, and by whom, from CloudTrail.

    Exit 6 if a source, or a part of the time, could not be read.
    """
    use = session.connection.use
    now = session.connection.clock.now()
    if since.at(now) > now:
        raise UsageError(f"--since {instant(since.at(now))}", "it is in the future", "--since 24h")
    key_usage = use(KmsKeyReader).usage(use(KmsKeyReader).find(kms_key), since.at(now))
    code = ExitCode.PARTIAL if key_usage.unknown else ExitCode.OK
    return session.show(
        USAGE, key_usage, region=session.connection.account.region, warnings=key_usage.unknown, code=code
    )


def _list_lines(key_list: KmsKeyList, page: Page) -> Iterator[str]:
    columns: tuple[Column[KmsKeyEntry], ...] = (
        Column(title="KEY", cell=lambda row: row.name, shrinks=True),
        Column(title="STATE", cell=lambda row: f"{row.mark.glyph} {row.state}"),
        Column(title="STORE", cell=lambda row: row.store or "(imported)", shrinks=True),
        Column(title="IN CLUSTER", cell=lambda row: row.backing or ""),
        Column(title="DELETION DATE", cell=lambda row: row.deletion_date),
        Column(title="ID", cell=lambda row: row.key_id, wide=True),
        Column(title="REFERENCE", cell=lambda row: row.reference or "", wide=True),
        Column(title="TYPE", cell=lambda row: row.key.spec if row.key else "", wide=True),
        Column(title="DESCRIPTION", cell=lambda row: row.key.description if row.key else "", wide=True),
    )
    yield from table(columns, key_list.entries, wide=page.wide, width=page.width)
    for entry in key_list.entries:
        if entry.problem:
            yield from ("", f"{entry.name}: {entry.problem}")
            yield from advice_lines("  next: ", entry.fix or "")


def _usage_lines(key_usage: KmsKeyUsage, page: Page) -> Iterator[str]:
    """Yield the key's details and a table of its callers. THROUGH is the AWS service that called for the caller."""
    columns: tuple[Column[KeyCaller], ...] = (
        Column(title="CALLER", cell=lambda row: row.who, shrinks=True),
        Column(title="THROUGH", cell=lambda row: row.through or "", shrinks=True),
        Column(title="OPERATION", cell=lambda row: row.operation),
        Column(title="CALLS", cell=lambda row: f"{row.calls:,}", right=True),
        Column(title="REFUSED", cell=lambda row: f"{row.refused:,}" if row.refused else "", right=True),
        Column(title="LAST", cell=lambda row: instant(row.last)),
    )
    caller_count = len({row.who for row in key_usage.callers})
    callers_text = (
        f"{caller_count} since {instant(key_usage.since)}; CloudTrail can lag by several minutes"
        if key_usage.since
        else "UNKNOWN"
    )
    last_use = str(key_usage.last_use or "UNKNOWN")
    yield from details(
        [("key", key_usage.key.arn), ("state", key_usage.key.state), ("last use", last_use), ("callers", callers_text)]
    )
    if key_usage.callers:
        yield from ("", *table(columns, key_usage.callers, wide=page.wide, width=page.width))


LIST: View[KmsKeyList] = View(
    schema="kms.key.list@1",
    document=KmsKeyList,
    lines=_list_lines,
    names=lambda key_list: [entry.key_id for entry in key_list.entries if entry.key],
    items=lambda key_list: key_list.entries,
    nothing="no KMS keys in CloudHSM key stores or with imported key material",
)
USAGE: View[KmsKeyUsage] = View(
    schema="kms.key.usage@1",
    document=KmsKeyUsage,
    lines=_usage_lines,
    names=lambda key_usage: dict.fromkeys(row.who for row in key_usage.callers),
)
verbs = (list_keys, usage)
