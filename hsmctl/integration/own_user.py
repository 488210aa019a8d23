"""Keeps the PIN of the context's crypto user off a server, if it opens more than the server's keys.

A PIN on a host allows the use of every key of its user. An operator who names the user has decided that.
"""

from pathlib import PurePosixPath

from hsmctl.base.command import Command, join_text
from hsmctl.base.secret import Source, is_stored
from hsmctl.base.settings.hints import PASSWORD_SOURCE, config_set_in
from hsmctl.base.text_format import printable
from hsmctl.change.rules.plan import Precondition
from hsmctl.integration.rules.integration import HsmLibrary, Integration, Product
from hsmctl.integration.rules.libraries import LIBP11_MAX_PIN_BYTES
from hsmctl.integration.rules.options import IntegrationOptions
from hsmctl.integration.service_keys import ServiceKeys
from hsmctl.password.passwords import PASSWORD_LENGTH
from hsmctl.password.places import PasswordPlaces

_LONGEST_USER_NAME = 31
_LONGEST_FOR_LIBP11 = LIBP11_MAX_PIN_BYTES - len(":") - PASSWORD_LENGTH


def own_user_checks(
    integration: Integration, before: Integration | None, options: IntegrationOptions, hsm: ServiceKeys
) -> tuple[Precondition, ...]:
    """Return the check of a PIN that a host gets for the first time; none if the operator has named its user."""
    user = integration.crypto_user
    is_new_pin = integration.product is not Product.ORACLE and (before is None or before.crypto_user != user)
    if options.crypto_user or not integration.cluster_id or not is_new_pin:
        return ()
    source = options.certificates
    if source.ca_key and not source.ca_token:
        exposed = f"the CA's key {source.ca_key}"
    else:
        other = hsm.find_other_key([key.identity for key in integration.keys])
        exposed = f"other keys, such as {printable(other.title)}" if other else ""
    return (
        Precondition(
            what=f"the PIN on {integration.host} opens only the keys of {integration.name}",
            problem=f"{integration.name} needs a crypto user of its own",
            holds=not exposed,
            why=f"the PIN of {user} would let {integration.host} use {exposed}" if exposed else "",
            fix=_steps_to_own_user(integration, options, hsm) if exposed else "",
        ),
    )


def _steps_to_own_user(integration: Integration, options: IntegrationOptions, hsm: ServiceKeys) -> str:
    """Return the commands that create a user, give it the keys that exist already, and repeat the set-up."""
    cluster_id = integration.cluster_id
    longest = _LONGEST_FOR_LIBP11 if integration.library is HsmLibrary.PKCS11_ENGINE else _LONGEST_USER_NAME
    user = f"{integration.name.replace('-', '_')}_cu"[:longest].rstrip("_")
    places = hsm.connection.use(PasswordPlaces)
    steps: list[str] = []
    if not places.source(cluster_id, user) and is_stored(usual := places.source(cluster_id, integration.crypto_user)):
        steps.append(config_set_in(places.section(cluster_id), {f"passwords.{user}": _place_beside(usual, user)}))
    steps.append(
        Command("user create", user, cluster=cluster_id, options={"--role": "crypto-user", "--if-missing": True})
    )
    if labels := [key.label for key in integration.keys if key.identity in hsm.listed]:
        steps.append(Command("key share", *labels, cluster=cluster_id, options={"--with": user}))
    as_user = {"--crypto-user": user, "--password-file": ""}
    steps.append(Command(f"integration {options.verb}", integration.name, cluster=None, options=as_user, repeats=True))
    return join_text(", then ", steps) + f"; or, to store this PIN anyway, add --crypto-user {integration.crypto_user}"


def _place_beside(source: Source | None, user: str) -> str:
    """Return a place for a user's password in the folder of another's, where renewals can read it unattended."""
    if source and source.file:
        return f"file:{source.file.with_name(user)}"
    if source and source.in_aws and not source.aws_name.startswith("arn:"):
        return f"{source.kind}:{PurePosixPath(source.aws_name).with_name(user)}"
    return PASSWORD_SOURCE
