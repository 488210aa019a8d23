"""The commands `integration list` and `integration show`.

These commands print the records, and do not check that the services work.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import click

from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.cli.parameters import timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View, list_view
from hsmctl.integration.commands.options import host_option, hosts_option
from hsmctl.integration.records import IntegrationRecords
from hsmctl.integration.rules.files import paths_of
from hsmctl.integration.rules.integration import Integration, ServiceKey


@dataclass(frozen=True, slots=True, kw_only=True)
class IntegrationRow:
    """The settings of an integration, as they are stored on its host."""

    name: str
    host: str
    product: str
    library: str
    """The provider or engine that connects the product to the HSM, such as `pkcs11-provider`."""
    module: str
    """The path on the host of the library file that talks to the HSM."""
    cluster_id: str | None
    token: str | None
    crypto_user: str | None
    keys: tuple[ServiceKey, ...]
    expires: str | None
    """The day on which the first of its certificates expires."""
    expired: bool
    listen: str | None
    server_names: tuple[str, ...]
    upstream: str | None
    unit: str | None
    """The name of the system service; null for a program that people start."""
    user: str
    """The account on the host that the service runs as."""
    files: tuple[str, ...]
    """The files that hsmctl wrote or edited."""


@verb("list", "hsmctl integration list", "hsmctl integration list --host app1 -o json")
@hosts_option
@timeout_option()
def list_integrations(session: Session, hosts: tuple[str, ...]) -> int:
    """List the integrations on the client hosts. Exit 6 if some hosts could not be read."""
    listing = session.connection.use(IntegrationRecords).list(hosts)
    if listing.unread and not listing.integrations:
        raise next(iter(listing.unread.values()))
    warnings = tuple(f"could not read {host}: {error}" for host, error in listing.unread.items())
    rows = tuple(_integration_row(integration, session.connection.clock.now()) for integration in listing.integrations)
    return session.show(LIST, rows, warnings=warnings, code=ExitCode.PARTIAL if warnings else ExitCode.OK)


@verb("show", "hsmctl integration show web", "hsmctl integration show web --host app1 -o json")
@click.argument("name")
@host_option
@time_limited()
def show(session: Session, name: str, host: str) -> int:
    """Show the keys, settings and files of an integration."""
    integration = session.connection.use(IntegrationRecords).find(name, host)
    return session.show(SHOW, _integration_row(integration, session.connection.clock.now()))


def _integration_row(integration: Integration, now: datetime) -> IntegrationRow:
    """Convert a record to an output row, in which empty optional settings become None."""
    from hsmctl.integration.io.certificates import read_certificates

    certificates = [
        read_certificates(key.certificate, f"the record of {integration}")[0]
        for key in integration.keys
        if key.certificate
    ]
    copied_fields = ("name", "host", "product", "library", "module", "keys", "server_names", "user")
    optional_fields = ("cluster_id", "token", "crypto_user", "listen", "upstream", "unit")
    optional_values: dict[str, Any] = {name: getattr(integration, name) or None for name in optional_fields}
    expires = min((f"{certificate.not_after:%Y-%m-%d}" for certificate in certificates), default=None)
    return IntegrationRow(
        **{name: getattr(integration, name) for name in copied_fields},
        **optional_values,
        expires=expires,
        expired=any(certificate.not_after <= now for certificate in certificates),
        files=tuple(paths_of(integration)),
    )


def _expiry_text(row: IntegrationRow) -> str | None:
    if row.expired:
        return f"{row.expires} {Mark.BAD.glyph} expired"
    return row.expires


def _show_lines(row: IntegrationRow, _: Page) -> Iterator[str]:
    facts: dict[str, Iterable[str | None]] = {
        "library": [f"{row.library}, {row.module}"],
        "keys in": [row.cluster_id or row.token],
        "crypto user": [row.crypto_user],
        "keys": [f"{key.label} ({key.algorithm})" for key in row.keys],
        "expires": [_expiry_text(row)],
        "listen": [row.listen],
        "server names": row.server_names,
        "upstream": [row.upstream],
        "service": [row.unit],
        "runs as": [row.user],
        "files": sorted(row.files),
    }
    yield f"{row.name} on {row.host}: {row.product}"
    for title, values in facts.items():
        yield from (f"  {'' if index else title:<14}{value}" for index, value in enumerate(filter(None, values)))


_COLUMNS: tuple[Column[IntegrationRow], ...] = (
    Column(title="NAME", cell=lambda row: row.name),
    Column(title="HOST", cell=lambda row: row.host),
    Column(title="PRODUCT", cell=lambda row: row.product),
    Column(title="LISTEN", cell=lambda row: row.listen or "–"),
    Column(title="KEYS", cell=lambda row: ", ".join(key.label for key in row.keys) or "–", shrinks=True),
    Column(title="EXPIRES", cell=lambda row: _expiry_text(row) or "–"),
    Column(title="LIBRARY", cell=lambda row: row.library, wide=True),
    Column(title="KEYS IN", cell=lambda row: row.cluster_id or row.token or "", wide=True),
    Column(title="CRYPTO USER", cell=lambda row: row.crypto_user or "–", wide=True),
)
LIST = list_view(
    "integration.list@1",
    IntegrationRow,
    _COLUMNS,
    lambda row: row.name,
    nothing="no integrations; to create one, see hsmctl help integrations",
)
SHOW: View[IntegrationRow] = View(
    schema="integration.show@1", document=IntegrationRow, lines=_show_lines, names=lambda row: [row.name]
)
