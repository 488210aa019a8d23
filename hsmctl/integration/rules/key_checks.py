"""Judges the cluster, keys and certificates of an integration."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.findings import Finding
from hsmctl.base.text_format import instant, pluralize
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.integration.rules.finding import bad, ok, unknown, unread, warn
from hsmctl.integration.rules.integration import Integration, ServiceKey
from hsmctl.token.rules.key import Identity, Key
from hsmctl.token.rules.pkcs11_uri import uri_to_type
from hsmctl.token.rules.replica import Reading

_EXPIRY_WARNING_PERIOD = timedelta(days=30)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceCertificate:
    """The fields of an X.509 certificate that the checks need."""

    pem: str
    subject: str
    public_key: str
    """The public key, as PEM."""
    names: tuple[str, ...]
    """The subject alternative names."""
    not_before: datetime
    not_after: datetime


def cluster_finding(cluster: Cluster, size: IntendedSize) -> Finding:
    """Check that the cluster is active and would survive the failure of an Availability Zone.

    Args:
        size: The size that the context intends for the cluster. A single zone passes if the cluster has that size.
    """
    if cluster.state is not ClusterState.ACTIVE:
        return warn("cluster", f"{cluster.cluster_id} is {cluster.state}", Command("status", cluster=SAME_CLUSTER))
    zones = len(cluster.active_zones)
    says = f"{pluralize(len(cluster.active_hsms), 'ACTIVE HSM')} in {pluralize(zones, 'Availability Zone')}"
    if not zones or (zones == 1 and not size.is_met_by(cluster)):
        return warn("cluster", f"{says}: one failure stops the service", Command("hsm add", cluster=SAME_CLUSTER))
    return ok("cluster", says)


def listed_keys(readings: Sequence[Reading]) -> dict[Identity, Key]:
    """Return the keys that any replica lists."""
    return {
        key.identity: key
        for reading in readings
        if isinstance(reading.outcome, Ok)
        for key in reading.outcome.value.keys
    }


def presence_finding(identity: Identity, readings: Sequence[Reading]) -> Finding:
    """Check whether every replica lists the key with the same fingerprint."""
    key_by_replica = {
        reading.replica.name: listed_keys([reading]).get(identity)
        for reading in readings
        if isinstance(reading.outcome, Ok)
    }
    if missing := sorted(name for name, key in key_by_replica.items() if key is None):
        return bad("key", f"{identity} is missing on {', '.join(missing)}", Command("sync check", cluster=SAME_CLUSTER))
    if len({key.material for key in key_by_replica.values() if key and key.material}) > 1:
        return bad("key", f"{identity} has different values on the HSMs", Command("sync check", cluster=SAME_CLUSTER))
    for reading in readings:
        if isinstance(reading.outcome, Failed):
            return unread("key", reading.outcome.error)
    return ok(
        "key",
        f"{identity} is on "
        f"{', '.join(key_by_replica) if len(key_by_replica) == 1 else f'all {len(key_by_replica)} HSMs'}",
    )


def coverage_finding(identity: Identity, reported: Sequence[ReportedKey], connected: int, members: int) -> Finding:
    """Check whether cloudhsm-cli reports the key on every HSM; PKCS#11 shows a cluster as one token.

    Args:
        connected: The number of HSMs that cloudhsm-cli is connected to.
        members: The number of HSMs in the cluster.
    """
    coverage = {key.coverage for key in reported}
    hsms = f"{connected} of {max(connected, members)} HSMs"
    if "inconsistent" in coverage:
        return bad("coverage", f"{identity} is not on every HSM", Command("sync check", cluster=SAME_CLUSTER))
    if coverage != {"full"}:
        return unknown(
            "coverage", f"cloudhsm-cli does not report where {identity} is", Command("sync check", cluster=SAME_CLUSTER)
        )
    if connected < members:
        return unknown(
            "coverage", f"{identity}: cloudhsm-cli is connected to {hsms}", Command("net probe", cluster=SAME_CLUSTER)
        )
    return ok("coverage", f"{identity} is on {hsms}")


def signing_finding(key: Key) -> Finding:
    """Check whether a private key can sign, and has only ever been in the HSM.

    An unreported `sign` is assumed to be true.
    """
    name = key.identity
    check_name = "key attributes"
    fix = (
        "create another key with "
        + Command("key generate", Blank("TYPE"), cluster=SAME_CLUSTER, options={"--label": Blank("LABEL")})
        + ", and apply it with --key"
    )
    if "sign" not in key.attributes | key.unknown:
        return bad(
            check_name,
            f"{name} has no permission to sign",
            Command("key set", uri_to_type(name), "sign=true", cluster=SAME_CLUSTER),
        )
    if "extractable" in key.attributes:
        return warn(check_name, f"{name} can be exported with the PIN stored on the host", fix)
    if not {"local", "never_extractable"} <= key.attributes:
        return warn(check_name, f"{name} may have existed outside the HSM", fix)
    return ok(check_name, f"{name} was generated on the HSM and has never been extractable")


def certificate_finding(
    integration: Integration, key: ServiceKey, certificate: ServiceCertificate, public_key: str, now: datetime
) -> Finding:
    """Check whether a certificate belongs to the key on the HSM, is valid now, and has the site's names.

    Its expiry gives a warning in the last 30 days, or in the last third of its lifetime if that is shorter.

    Args:
        public_key: The public key on the HSM, as PEM.
    """
    check_name = "certificate"
    fix = integration.command("apply") + " with --ca-key KEY, or with --csr-out and then --cert"
    certificate_name = f"the certificate of {key.label}"
    expiry_date = f"{certificate.not_after:%Y-%m-%d}"
    if certificate.public_key != public_key:
        return bad(check_name, f"{certificate_name} ({certificate.subject}) does not match the key on the HSM", fix)
    if not certificate.not_before <= now <= certificate.not_after:
        period = f"from {instant(certificate.not_before)} to {instant(certificate.not_after)}"
        return bad(check_name, f"{certificate_name} is valid only {period}", fix)
    if uncovered_names := [name for name in integration.server_names if not _is_valid_for_name(certificate, name)]:
        fix = "give only the names that it has with --server-name; for a new certificate, run " + fix
        return bad(check_name, f"{certificate_name} is not valid for {', '.join(uncovered_names)}", fix)
    if certificate.not_after - now < min(_EXPIRY_WARNING_PERIOD, (certificate.not_after - certificate.not_before) / 3):
        return warn(check_name, f"{certificate_name} expires on {expiry_date}", fix)
    return ok(check_name, f"{certificate_name} matches the key on the HSM and is valid until {expiry_date}")


def _is_valid_for_name(certificate: ServiceCertificate, name: str) -> bool:
    name = name.lower().removesuffix(".")
    certified_names = {alternative_name.lower().removesuffix(".") for alternative_name in certificate.names}
    return name in certified_names or f"*.{name.partition('.')[2]}" in certified_names


def handshake_finding(integration: Integration, key: ServiceKey, served: Sequence[ServiceCertificate]) -> Finding:
    """Check that the server presented the key's certificate in a completed handshake, and so signed with the key."""
    if any(key.certificate.startswith(certificate.pem) for certificate in served):
        return ok("handshake", f"port {integration.port} serves the certificate of {key.label} and signs with the key")
    served_text = ", ".join(
        dict.fromkeys(f"{certificate.subject} until {certificate.not_after:%Y-%m-%d}" for certificate in served)
    )
    says = f"port {integration.port} does not serve the certificate of {key.label}, but {served_text}"
    return bad("handshake", says, integration.command("apply") + "; no other site may have the same port and name")


def key_file_findings(
    public_keys: Mapping[str, str], files: Mapping[str, str], folders: Sequence[str]
) -> Iterator[Finding]:
    """Check that no private key of the HSM also exists as a file on the host.

    Args:
        public_keys: The public key of each HSM key, by label.
        files: The public key of each private key file that was found, by path.
        folders: The folders that were searched.
    """
    for label, public_key in public_keys.items():
        if copies := [path for path, file_public_key in files.items() if file_public_key == public_key]:
            fix = "apply a new key with --key, revoke the certificate, and delete the file"
            yield bad("key file", f"the private key {label} is also in {', '.join(copies)}", fix)
        else:
            yield ok("key file", f"{label} was not found in any unencrypted PEM file in {', '.join(folders)}")
