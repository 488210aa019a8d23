"""Parses the address string that says where a token is, and so how to open a channel to it.

A token is reached through a PKCS#11 library (*module*) on this machine, through one on a client host, or over TLS if it
is an HSM (*node*) of the lab.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from urllib.parse import unquote

from hsmctl.base.errors import UsageError


@dataclass(frozen=True, slots=True)
class ModuleAddress:
    """A PKCS#11 library and the token to use in it."""

    path: str
    token: Mapping[str, str | int]
    """`label`, `serial` or `slot`; empty if the library has only one token."""
    environment: Mapping[str, str] = field(default_factory=dict)
    """Environment variables that configure the library, such as SOFTHSM2_CONF."""
    parameters: str = ""
    """The text that the library gets in C_Initialize."""


@dataclass(frozen=True, slots=True)
class RemoteAddress:
    """A PKCS#11 library on a client host."""

    host: str
    """The client host's name in the context."""
    module: ModuleAddress


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """The TCP address of a lab HSM."""

    host: str
    port: int


type TokenAddress = ModuleAddress | RemoteAddress | NodeAddress
_TOKEN_ATTRIBUTES: Mapping[str, str] = {"token": "label", "serial": "serial", "slot": "slot"}


def parse_address(address: str) -> TokenAddress:
    """Parse `module:PATH?token=LABEL`, `ssh:HOST:PATH?token=LABEL` (the same on a client host), or `tls:HOST:PORT`.

    `serial=` or `slot=` can replace `token=`; `env=NAME=VALUE` sets an environment variable and can be repeated;
    `init=` gives the parameters of C_Initialize. Values are percent-encoded as in RFC 7512.

    Raises:
        UsageError: The address has another form.
    """
    scheme, _, rest = address.partition(":")
    try:
        if scheme == "tls":
            host, _, port = rest.rpartition(":")
            return NodeAddress(host.strip("[]"), int(port))
        if scheme == "module":
            return _parse_module(rest)
        if scheme == "ssh":
            host, path = rest.split(":", 1)
            return RemoteAddress(unquote(host), _parse_module(path))
    except (KeyError, ValueError) as error:
        raise UsageError(f"invalid token address: {address}", f"cannot read {error}", _HINT) from error
    raise UsageError(f"invalid token address: {address}", "it must begin with module:, ssh: or tls:", _HINT)


def with_variable(address: TokenAddress, name: str, value: str) -> TokenAddress:
    """Return the address with one more environment variable for its library; a lab HSM's is unchanged."""
    if isinstance(address, RemoteAddress):
        return replace(address, module=_add_variable(address.module, name, value))
    if isinstance(address, ModuleAddress):
        return _add_variable(address, name, value)
    return address


def _add_variable(module: ModuleAddress, name: str, value: str) -> ModuleAddress:
    return replace(module, environment={**module.environment, name: value})


_HINT = "module:/usr/lib/softhsm/libsofthsm2.so?token=LABEL"


def _parse_module(text: str) -> ModuleAddress:
    path, _, query = text.partition("?")
    token: dict[str, str | int] = {}
    environment: dict[str, str] = {}
    parameters = ""
    for pair in filter(None, query.split("&")):
        name, _, value = pair.partition("=")
        if name == "env":
            variable, _, content = unquote(value).partition("=")
            environment[variable] = content
        elif name == "init":
            parameters = unquote(value)
        else:
            token[_TOKEN_ATTRIBUTES[name]] = int(value) if name == "slot" else unquote(value)
    return ModuleAddress(unquote(path), token, environment, parameters)
