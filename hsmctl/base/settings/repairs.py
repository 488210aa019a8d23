"""Hints about a setting that may be missing or may be wrong: one that is there is not advised again."""

from __future__ import annotations

from hsmctl.base.errors import HsmctlError, NoCustomerCa
from hsmctl.base.settings.hints import ADD_CRYPTO_USER, PASSWORD_SOURCE, SET_CUSTOMER_CA, config_set


def customer_ca_hint(error: HsmctlError) -> str:
    """What to do if the context's customer CA cannot be used."""
    if isinstance(error, NoCustomerCa):
        return SET_CUSTOMER_CA
    return "put the certificate of the cluster's CA into the file that customer_ca names"


def stored_login_hint(*, has_user: bool) -> str:
    """What to do if there is no crypto user whose password can be read without a prompt."""
    if has_user:
        return "say where the crypto user's password is stored: " + config_set({"password": PASSWORD_SOURCE})
    return ADD_CRYPTO_USER
