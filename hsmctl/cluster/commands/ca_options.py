"""The options that choose the CA of `cluster init`: a key file, a key on a token, a new CA or an offline CA."""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from pathlib import Path

import click

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.settings import ContextKind
from hsmctl.change.rules.uses import absolute
from hsmctl.cli.parameters import OutputPath
from hsmctl.cli.session import Session
from hsmctl.cluster.output_kinds import NEW_CA_KEY
from hsmctl.token.rules.key_name import KeyName

FILE = click.Path(path_type=Path, dir_okay=False)


def authority_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options that choose the CA; the command gets the choice as `authority`."""

    @functools.wraps(function)
    def call(session: Session, *values: object, **others: object) -> int:
        typed = {name: others.pop(name) for name in _CA_OPTIONS}
        return function(session, *values, authority=_named_authority(session, typed), **others)

    for option in reversed(_CA_DECLARED):
        option(call)
    return call


_CA_DECLARED = (
    click.option(
        "--ca-key",
        metavar="KEY",
        help="Encrypted private key of your CA (PEM file), or the name of the key on --ca-token.",
    ),
    click.option("--ca-cert", type=FILE, help="Certificate of your CA, or its chain up to the root (PEM)."),
    click.option(
        "--ca-token", metavar="NAME", help="Token that holds the CA's key. Without --ca-cert, also its certificate."
    ),
    click.option(
        "--ca-key-out",
        type=OutputPath(NEW_CA_KEY, dir_okay=False),
        help="Create a new CA: write its key to this file and its certificate to FILE.crt.",
    ),
    click.option("--ca-name", metavar="NAME", default="CloudHSM customer CA", help="Common name of the new CA."),
    click.option(
        "--ca-passphrase-file", type=FILE, help="File with the passphrase of the CA's key; only its owner may read it."
    ),
    click.option(
        "--accept-software-ca", metavar="REASON", default="", help="Allow a CA key in a file in a protected context."
    ),
    click.option("--signed-cert", type=FILE, help="Certificate signed by your offline CA (PEM)."),
    click.option("--trust-anchor", type=FILE, help="Certificate of the offline CA, or its chain up to the root (PEM)."),
)
_CA_OPTIONS = (
    "ca_key",
    "ca_cert",
    "ca_token",
    "ca_key_out",
    "ca_name",
    "ca_passphrase_file",
    "accept_software_ca",
    "signed_cert",
    "trust_anchor",
)


def _named_authority(session: Session, typed: Mapping[str, object]) -> dict[str, str]:
    """The chosen CA in the form that plans store; the default in the lab is the lab's own CA.

    Raises:
        UsageError: the options do not fit together.
    """
    told = {name: absolute(value) if isinstance(value, Path) else str(value) for name, value in typed.items() if value}
    extra = {"accepted": told["accept_software_ca"]} if "accept_software_ca" in told else {}
    if "ca_passphrase_file" in told:
        extra["passphrase_file"] = told["ca_passphrase_file"]
    chosen = [name for name in ("ca_key", "ca_key_out", "signed_cert") if name in told]
    if len(chosen) > 1:
        options = " and ".join(f"--{name.replace('_', '-')}" for name in chosen)
        raise UsageError("which CA", f"{options} exclude each other", "use one of them")
    if "ca_token" in told:
        return _on_token(session, told)
    if "ca_key" in told and "ca_cert" in told:
        return {"ca": "file", "key": absolute(told["ca_key"]), "certificate": told["ca_cert"], **extra}
    if "ca_key_out" in told:
        key = told["ca_key_out"]
        return {"ca": "new", "key": key, "certificate": f"{key}.crt", "name": told["ca_name"], **extra}
    if "signed_cert" in told and "trust_anchor" in told:
        return {"ca": "offline", "signed": told["signed_cert"], "anchor": told["trust_anchor"]}
    if not chosen and session.hsmctl.context.kind is ContextKind.LAB:
        return {"ca": "context"}
    raise UsageError(
        "no CA given", "the CSR needs a CA that signs it", "--ca-key FILE --ca-cert FILE, or --ca-token NAME"
    )


def _on_token(session: Session, told: Mapping[str, str]) -> dict[str, str]:
    """A CA whose key is on a token of the context.

    Raises:
        UsageError: the options do not fit together, or the key's name cannot be read.
        Conflict: the context has no such token.
    """
    if "ca_key" not in told or "ca_key_out" in told or "signed_cert" in told:
        raise UsageError("which CA key", f"--ca-token {told['ca_token']} needs --ca-key", "hsmctl key list")
    if "ca_passphrase_file" in told:
        why = "the PIN comes from the token's entry in the context"
        raise UsageError("--ca-passphrase-file", why, "hsmctl config show")
    KeyName.parse(told["ca_key"])
    known = [entry.name for entry in session.hsmctl.context.tokens]
    if told["ca_token"] not in known:
        why = f"tokens of the context: {', '.join(known) or 'none'}"
        raise Conflict(f"no token {told['ca_token']}", why, "hsmctl config show")
    certificate = {"certificate": told["ca_cert"]} if "ca_cert" in told else {}
    return {"ca": "token", "token": told["ca_token"], "key": told["ca_key"], **certificate}
