"""`config show`: the context in force; for secrets only their source."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from pathlib import Path

from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Settings
from hsmctl.base.settings_entries import ClientEntry, TokenEntry
from hsmctl.base.settings_loader import config_path
from hsmctl.cli.session import Session
from hsmctl.cli.table import details
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenSettings:
    """One PKCS#11 token of a context."""

    name: str
    module: str
    label: str
    serial: str
    slot: int | None
    environment: Mapping[str, str]
    host: str
    """Client host on which the library is; empty for this machine."""
    cluster: str
    site: str
    user: str
    password: str | None
    """Source of the password, never the password."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientSettings:
    """One client host of a context."""

    name: str
    host: str | None
    user: str | None
    port: int | None
    source: str | None
    """Instance, interface, address or prefix in AWS."""
    cli: str | None
    """Path of cloudhsm-cli on the host; null is the default below /opt/cloudhsm/bin."""
    config_folder: str | None
    """Folder of its configuration; null is /opt/cloudhsm/etc."""
    sudo: bool = False
    """Whether its files are changed with sudo."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ContextDetails:
    """The current context, including options and environment variables."""

    name: str | None
    kind: str
    profile: str | None
    region: str | None
    endpoint_url: str | None
    account_id: str | None
    clusters: tuple[str, ...]
    user: str | None
    password: str | None
    """Source of the password, never the password."""
    customer_ca: str | None
    hardware_roots: tuple[str, ...]
    subnets: Mapping[str, str]
    tokens: tuple[TokenSettings, ...]
    clients: tuple[ClientSettings, ...]
    ssh_config: str | None
    deep_allow: tuple[str, ...]
    state: str | None
    """The shared state of a team."""
    protect: bool
    read_only: bool
    price_per_hour: str | None
    """USD per HSM, a decimal number as text."""
    config: str
    state_folder: str
    lab_home: str


@verb("show", "hsmctl config show", "hsmctl -c prod config show -o json")
def show(session: Session) -> int:
    """Show the current context; for secrets only their source."""
    return session.show(SHOW, _details(session.hsmctl.settings, config_path(session.environ)))


def _details(settings: Settings, config: Path) -> ContextDetails:
    context = settings.context
    return ContextDetails(
        name=context.name or None,
        kind=context.kind,
        profile=context.profile,
        region=context.region,
        endpoint_url=context.endpoint_url,
        account_id=context.account_id,
        clusters=context.clusters,
        user=context.user or None,
        password=_place(context.password),
        customer_ca=str(context.customer_ca) if context.customer_ca else None,
        hardware_roots=tuple(map(str, context.hardware_roots)),
        subnets=context.subnets,
        tokens=tuple(map(_token, context.tokens)),
        clients=tuple(map(_client, context.clients)),
        ssh_config=str(context.ssh_config) if context.ssh_config else None,
        deep_allow=context.deep_allow,
        state=str(context.state) if context.state else None,
        protect=context.protect,
        read_only=context.read_only,
        price_per_hour=None if context.price_per_hour is None else str(context.price_per_hour),
        config=str(config),
        state_folder=str(settings.state_folder),
        lab_home=str(settings.lab_home),
    )


def _token(entry: TokenEntry) -> TokenSettings:
    values = {each.name: getattr(entry, each.name) for each in fields(entry)}
    return TokenSettings(**{**values, "password": _place(entry.password)})


def _client(entry: ClientEntry) -> ClientSettings:
    return ClientSettings(
        name=entry.name,
        host=entry.host or None,
        user=entry.user or None,
        port=entry.port,
        source=entry.source or None,
        cli=entry.cli or None,
        config_folder=entry.config_folder or None,
        sudo=entry.sudo,
    )


def _place(source: Source | None) -> str | None:
    """The source of a secret as text; of a command only the program, because its arguments may be secret."""
    if source is None:
        return None
    where = source.where[:1] if source.kind is SourceKind.COMMAND else source.where
    return " ".join([source.kind, *where])


def _show_lines(context: ContextDetails, _: Page) -> list[str]:
    """Every field that has a value, one per line, under its name in the configuration file."""
    return details([(field.name, _value(getattr(context, field.name))) for field in fields(context)])


def _value(value: object) -> str:
    match value:
        case None | False:
            return ""
        case True:
            return "true"
        case TokenSettings() | ClientSettings():
            return value.name
        case Mapping():
            return " ".join(f"{name}={each}" for name, each in value.items())
        case tuple():
            return " ".join(map(_value, value))
    return str(value)


SHOW: View[ContextDetails] = View(
    schema="config.show@1",
    document=ContextDetails,
    lines=_show_lines,
    names=lambda context: [context.name or ""],
)
