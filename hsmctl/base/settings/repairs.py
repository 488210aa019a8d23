"""Chooses the hint for a customer CA certificate that cannot be used.

If the setting `customer_ca` is missing, the hint is to set it. If it is set, the file must be corrected instead.
"""

from hsmctl.base.errors import HsmctlError, NoCustomerCa
from hsmctl.base.settings.hints import CA_ON_HOSTS, SET_CUSTOMER_CA


def customer_ca_hint(error: HsmctlError) -> str:
    """Return what to do if the context's customer CA cannot be used."""
    if isinstance(error, NoCustomerCa):
        return SET_CUSTOMER_CA
    return f"put the certificate of the cluster's CA into the file that customer_ca names; {CA_ON_HOSTS}"
