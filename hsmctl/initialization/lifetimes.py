"""Judges how long a cluster's certificate and its trust anchor last. Neither can ever be replaced."""

from datetime import datetime, timedelta

from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.plan import Precondition
from hsmctl.initialization.host_proofs import Proofs

SHORT_LIFE = timedelta(days=5 * 365)
"""An expiry within this time gets a warning. AWS's guide signs for 3652 days (initialize-cluster)."""
UNINTENDED_LIFE = timedelta(days=180)
"""An expiry within this time is refused. By default, openssl signs for 30 days and keytool for 90."""


def lifetime_proofs(name: str, end: datetime, now: datetime, fix: str) -> Proofs:
    """Return a refusal for a certificate that expires within months, and a warning if it does within years.

    Args:
        name: Which certificate it is, such as "the trust anchor".
        fix: How to get one that lasts longer.
    """
    remaining = end - now
    if remaining > SHORT_LIFE:
        return Proofs()
    expiry = f"expires on {end:%Y-%m-%d}, in {pluralize(remaining.days, 'day')}, and can never be replaced"
    if remaining > UNINTENDED_LIFE:
        return Proofs(warnings=(f"{name} {expiry}; AWS's guide signs it for 3652 days",))
    refusal = Precondition.breaking(
        what=f"{name} lasts longer than {UNINTENDED_LIFE.days} days",
        problem=f"{name} expires too soon",
        why=f"it {expiry}",
        fix=fix,
        harmed=(name,),
    )
    return Proofs((refusal,))
