"""Reports for `status` the certificates of a cluster that have expired or expire soon.

AWS reports the cluster's own certificates. The others (trust anchors, client certificates, certificates stored in the
HSMs, and those of *integrations* such as nginx) need a login or a client host. So they come from *readings* that
earlier commands have stored. A kind that was never read could expire unnoticed; it is named, with the command that
reads it.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime

from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.evidence import Ok, value_or
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import pluralize, printable
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.host.rules.probe import LOCAL
from hsmctl.state.rules.certificate_list import CertificateStanding, ListedCertificate, list_certificates, standing_at
from hsmctl.state.rules.certificate_readings import accepted_at, certificate_readings
from hsmctl.state.rules.certificate_steps import dismissal, retirement_steps, shared_id_fix, shared_id_risk
from hsmctl.state.rules.certificates import OWN_CERTIFICATES, CertificateKind, CertificateReading, SeenCertificate
from hsmctl.status.rules.facts import CertificateExpiry, Facts
from hsmctl.status.rules.problem import Cause, Measurement, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.token.rules.hsm_types import type_named


def known_certificates(facts: Facts) -> tuple[ListedCertificate, ...]:
    """Return the cluster's own certificates and those that earlier commands have read, the first to expire first.

    Readings from hosts that the settings assign only to other clusters are left out.
    """
    cluster_certificates = [
        ListedCertificate(
            kind=CertificateKind.CLUSTER,
            name=expiry.what,
            expires=expiry.expires,
            standing=_own_standing(expiry, facts),
            needed_by="every client",
        )
        for expiry in value_or(facts.expiries, ())
    ]
    hosts_of_other_clusters = facts.context_clients - facts.clients
    readings = (reading for reading in _readings(facts).values() if reading.host not in hosts_of_other_clusters)
    return tuple(
        sorted(
            (*cluster_certificates, *list_certificates(readings, facts.at)), key=lambda certificate: certificate.expires
        )
    )


def _own_standing(expiry: CertificateExpiry, facts: Facts) -> CertificateStanding:
    """Judge one of the cluster's own certificates. An accepted warning comes back once, when it has expired."""
    standing = standing_at(facts.at, expiry.expires)
    accepted = accepted_at(facts.observations)
    if accepted and standing is not CertificateStanding.VALID and standing is standing_at(accepted, expiry.expires):
        return CertificateStanding.DISMISSED
    return standing


def unread_kinds(facts: Facts) -> tuple[CertificateKind, ...]:
    """Return the kinds of certificates that the cluster can have, and that no command has read completely.

    Trust anchors and stored certificates are read once for the cluster, so their readings have an empty host. Client
    certificates do not count if the cluster is known to have no trust anchor, and so no mutual TLS.
    """
    if not has_keys(facts.cluster):
        return ()
    readings = _readings(facts)
    complete = {source for source, reading in readings.items() if reading.is_complete}
    kinds = []
    hsm_type = type_named(facts.cluster.hsm_type)
    if hsm_type.has_mtls:
        anchors = readings.get((CertificateKind.ANCHOR, ""))
        if (CertificateKind.ANCHOR, "") not in complete:
            kinds.append(CertificateKind.ANCHOR)
        may_use_mtls = anchors is None or bool(anchors.certificates)
        if may_use_mtls and any((CertificateKind.CLIENT, host) not in complete for host in facts.client_hosts):
            kinds.append(CertificateKind.CLIENT)
    if hsm_type.stores_certificates and (CertificateKind.STORED, "") not in complete:
        kinds.append(CertificateKind.STORED)
    if facts.client_hosts and not any(kind is CertificateKind.INTEGRATION for kind, _ in complete):
        kinds.append(CertificateKind.INTEGRATION)
    return tuple(kinds)


def reading_command(kind: CertificateKind, cluster_id: str) -> Command:
    """Return the command that reads all certificates of a kind."""
    match kind:
        case CertificateKind.ANCHOR:
            return Command("mtls status", cluster=cluster_id)
        case CertificateKind.CLIENT:
            return Command("client check", cluster=cluster_id)
        case CertificateKind.STORED:
            return Command("key cert list", cluster=cluster_id)
        case _:
            return Command("integration list", cluster=None)


def kinds_text(kinds: Iterable[CertificateKind]) -> str:
    """Return kinds of certificates as a list in a sentence."""
    *first_names, last_name = ("trust anchor" if kind is CertificateKind.ANCHOR else kind for kind in kinds)
    if first_names:
        return f"{', '.join(first_names)} and {last_name} certificates"
    return f"{last_name} certificates"


def judge_certificates(facts: Facts) -> Iterator[Problem]:
    """Yield a problem for each certificate that has expired or expires soon, or else the next expiry as OK.

    An old certificate that has the id of its successor is a problem however long it lasts.

    Certificates that were superseded, or that an operator has dismissed, are not `is_in_use` and do not count. There is
    no OK finding unless the cluster's own certificates (`facts.expiries`) could be read.
    """
    in_use = [certificate for certificate in known_certificates(facts) if certificate.is_in_use]
    expiring = [certificate for certificate in in_use if certificate.needs_renewal]
    for certificate in expiring:
        yield _expiry_problem(certificate, facts)
    if in_use and not expiring and isinstance(facts.expiries, Ok):
        first = in_use[0]
        day = f"{first.expires:%Y-%m-%d}"
        says = (
            f"{pluralize(len(in_use), 'valid certificate')}; next expiry: {first.title.removeprefix('the ')}, on {day}"
        )
        if kinds := unread_kinds(facts):
            says += f"; never read: {kinds_text(kinds)}"
        yield Problem(
            topic=StatusTopic.CERTIFICATE,
            severity=StatusSeverity.OK,
            brief=day,
            says=says,
            measurement=_measurement(first, facts.at),
        )


def _readings(facts: Facts) -> dict[tuple[CertificateKind, str], CertificateReading]:
    """Return the newest reading of each kind and host, from the stored ones and those made in this run."""
    read_now = facts.coverage.value.certificate_notes if isinstance(facts.coverage, Ok) else ()
    return certificate_readings((*facts.observations, *read_now))


def _expiry_problem(certificate: ListedCertificate, facts: Facts) -> Problem:
    day = f"{certificate.expires:%Y-%m-%d}"
    if certificate.standing is CertificateStanding.EXPIRED:
        severity = StatusSeverity.WARNING if certificate.later_of_other_key else StatusSeverity.CRITICAL
        brief = "expired"
        says = f"{certificate.title} expired on {day}"
    else:
        severity = StatusSeverity.WARNING
        brief = f"expires in {(certificate.expires - facts.at).days} d"
        says = f"{certificate.title} expires on {day}"
    if certificate.shares_id_with:
        says += f", and {shared_id_risk(certificate.shares_id_with)}"
    elif certificate.later_of_other_key:
        says += f"; {printable(certificate.later_of_other_key.name)} has the same subject, but another key"
    if certificate.standing is CertificateStanding.VALID:
        brief = "id used twice"
    return Problem(
        topic=StatusTopic.CERTIFICATE,
        severity=severity,
        cause=Cause.EXPIRY,
        brief=brief,
        says=says,
        about=certificate.about,
        discriminator=certificate.sha256 or None,
        as_of=certificate.read_at,
        measurement=_measurement(certificate, facts.at),
        remedy=Remedy(suggestion=_renewal_advice(certificate, facts)),
    )


def _measurement(certificate: ListedCertificate, now: datetime) -> Measurement:
    return Measurement(value=(certificate.expires - now).total_seconds(), timestamp=certificate.expires)


def _renewal_advice(certificate: ListedCertificate, facts: Facts) -> Fix:
    """Return the advice for renewing a certificate, or for dismissing it if its host is not in the settings."""
    cluster_id = facts.cluster.cluster_id
    host = certificate.host
    if host and host not in {*facts.clients, LOCAL}:
        dismiss = Command("sync dismiss", host, cluster=cluster_id, options={"--reason": "retired"})
        return Fix(
            says=f"this context has no client {host}; if that host is gone for good, dismiss it", command=dismiss
        )
    match certificate.kind:
        case CertificateKind.CLUSTER:
            says = "ask AWS Support about a new certificate, and test whether clients still connect"
            reason = {"--reason": "it cannot be replaced"}
            accept = Command("sync dismiss", OWN_CERTIFICATES, cluster=cluster_id, options=reason)
            return Fix(says=f"{says}; then accept it", command=accept)
        case CertificateKind.ANCHOR:
            deregister = Command("mtls deregister", certificate.name, cluster=cluster_id)
            says = (
                "give the clients certificates of a new trust anchor, and restart their applications, or those lose "
                "their connections; then remove this"
            )
            return Fix(says=says, command=deregister)
        case CertificateKind.CLIENT:
            options = {"--client-cert": Blank("PATH"), "--client-key": Blank("PATH")}
            configure = Command("client configure", host, cluster=cluster_id, options=options)
            return Fix(
                says=f"put a new certificate on {host}, configure it, and then restart the applications",
                command=configure,
            )
        case CertificateKind.STORED:
            return _stored_renewal_advice(certificate, facts)
        case CertificateKind.INTEGRATION:
            apply = Command(
                "integration apply", certificate.name, cluster=None, options={"--host": host, "--cert": Blank("FILE")}
            )
            says = "install a new certificate, or let a CA key issue it with --ca-key"
            if _is_issuer(certificate, _readings(facts)[CertificateKind.INTEGRATION, host]):
                says = (
                    f"a renewal keeps the issuer {certificate.subject}; to replace it or leave it out, give the "
                    "certificate with the CA's current chain, and include the root"
                )
            return Fix(says=says, command=apply)


def _is_issuer(listed: ListedCertificate, reading: CertificateReading) -> bool:
    """Return whether the first certificate to expire in a server's chain is a CA's. A root is never sent."""
    certificate = next(served for served in reading.certificates if served.sha256 == listed.sha256)
    return certificate.is_authority and certificate.subject != certificate.issuer


def _stored_renewal_advice(listed: ListedCertificate, facts: Facts) -> Fix:
    """Return the advice for a certificate in the HSMs. Dismissing only ends the alarm, so it comes second."""
    cluster_id = facts.cluster.cluster_id
    reading = _readings(facts)[CertificateKind.STORED, ""]
    certificate = next(stored for stored in reading.certificates if stored.sha256 == listed.sha256)
    if listed.shares_id_with:
        return shared_id_fix(certificate, listed.shares_id_with, reading.certificates, cluster_id, facts.at)
    options: dict[str, OptionValue] = {"--label": Blank("NEW_LABEL")}
    if _is_of_a_key(certificate):
        others = [stored for stored in reading.certificates if stored.sha256 != certificate.sha256]
        options = {"--key": f"id:{certificate.key_id}" if certificate.key_id else certificate.name, "--replace": True}
        if any(other.key_sha256 == certificate.key_sha256 for other in others):
            options["--label"] = certificate.name
        options["--chain"] = any(other.is_authority and other.subject == certificate.issuer for other in others)
    store = Command("key cert import", Blank("FILE"), cluster=cluster_id, options=options)
    if listed.later_of_other_key:
        retire = "if its key is no longer used, " + retirement_steps(certificate, cluster_id)
        return Fix(says=retire + "; otherwise have it renewed, and store the new one", command=store)
    dismiss = dismissal(certificate, cluster_id)
    return Fix(says="have it renewed, and store the new one; if nothing uses it, instead run " + dismiss, command=store)


def _is_of_a_key(certificate: SeenCertificate) -> bool:
    """Return whether a stored certificate is a key's own. The key of another crypto user may be out of sight."""
    if certificate.key_id and not certificate.is_authority:
        return True
    if certificate.has_key is None:
        return bool(certificate.key_id) or not certificate.is_authority
    return certificate.has_key
