"""Reports for `status` the key material in KMS that has expired or expires soon, as an import or a listing noted it."""

from collections.abc import Iterator

from hsmctl.base.command import Command
from hsmctl.base.fix import Fix
from hsmctl.state.rules.kms_expiries import are_expiries_unreadable, noted_at, reimport_command, stored_expiries
from hsmctl.state.rules.note_values import MaterialExpiry
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic


def judge_imported_material(facts: Facts) -> Iterator[Problem]:
    """Yield a warning for material that expires soon, and a critical problem for material that has expired."""
    if are_expiries_unreadable(facts.observations):
        yield Problem(
            topic=StatusTopic.KMS,
            severity=StatusSeverity.UNKNOWN,
            cause=Cause.UNREAD,
            brief="expiries unknown",
            says="the stored expiry dates of imported key material cannot be read",
            about="imported key material",
            remedy=Remedy(
                suggestion=Fix(says="read them again from KMS", command=Command("kms key list", cluster=None))
            ),
        )
    for expiry in stored_expiries(facts.observations):
        if not expiry.is_due(facts.at):
            continue
        has_expired = expiry.expires <= facts.at
        verb = "expired" if has_expired else "expires"
        yield Problem(
            topic=StatusTopic.KMS,
            severity=StatusSeverity.CRITICAL if has_expired else StatusSeverity.WARNING,
            cause=Cause.EXPIRY,
            brief=f"key {verb}",
            says=f"the imported key material of KMS key {expiry.name} {verb} on {expiry.expires:%Y-%m-%d}",
            about=expiry.name,
            as_of=noted_at(facts.observations),
            remedy=Remedy(suggestion=_renewal_advice(expiry, facts.cluster.cluster_id)),
        )


def _renewal_advice(expiry: MaterialExpiry, cluster_id: str) -> Fix:
    listing = Command("kms key list", cluster=None)
    dismiss = Command("sync dismiss", expiry.name, cluster=cluster_id, options={"--reason": "unused"})
    says = "import it again; if somebody has done that, run " + listing + "; if nothing uses it, instead run " + dismiss
    return Fix(says=says, command=reimport_command(expiry.name, expiry.source, expiry.source_cluster))
