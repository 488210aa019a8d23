"""The steps that create the cluster: its first HSM, the verification of that, and the initialization."""

import zipfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from cryptography import x509

from acceptance_run import plain_aws, plain_host
from acceptance_run.errors import StepFailed
from acceptance_run.record import TAG
from acceptance_run.trial import ANY_RESULT, CA, CLIENT, Trial, command_failure

OWN_CA = f"--ca-key ca.key --ca-cert {CA} --ca-passphrase-file ca.passphrase"
_HARDWARE = ("AwsHardwareCertificate", "ManufacturerHardwareCertificate")


def cluster_up(trial: Trial) -> str:
    """Return the command without its CA. The shortest retention ends the backups that a clean-up misses."""
    return f"cluster up {trial.record.cluster_name} --hsms 2 --retention 7 --tag {TAG}={trial.record.run_id}"


def install_packages(trial: Trial, options: str = "") -> None:
    if trial.is_retry:
        trial.abandon_operations()
    line = f"client fix {CLIENT} --packages-only {options}"
    ended = trial.hsmctl(line, ANY_RESULT)
    if ended.code and "nothing to change" not in ended.errors:
        raise command_failure(line, ended)


def create_first_hsm(trial: Trial) -> None:
    """Let `cluster up` stop as for an offline CA, because AWS shows the hardware's certificates only until then."""
    if _has_csr(trial):
        return
    trial.require_room(hsms=1)
    line = f"{cluster_up(trial)} --trust-anchor {CA} --confirm {trial.record.cluster_name}"
    ended = trial.hsmctl(line, ANY_RESULT)
    trial.seen["exit_code"] = ended.code
    if not _has_csr(trial):
        raise command_failure(line, ended)


def verify_hardware(trial: Trial) -> None:
    """Record hsmctl's verdict on the first HSM, with the shapes of its certificates."""
    certificates = trial.cluster()["Certificates"]
    line = f"cluster init verify --cluster {trial.cluster_id}"
    ended = trial.ask_hsmctl(line)
    trial.is_verified = ended.code == 0
    shapes = {name: _shape(certificates.get(name, "")) for name in ("HsmCertificate", *_HARDWARE)}
    if trial.is_verified:
        trial.findings.add("hardware-chain", "both chains lead to their roots", holds=True, **shapes)
        return
    roots = {root.subject for path in trial.record.site.hardware_roots for root in _read_roots(Path(path))}
    issuers = [certificate.issuer for name in _HARDWARE if (certificate := _parse(certificates.get(name, "")))]
    if not roots.issuperset(issuers):
        trial.findings.add("hardware-chain", "a given root is not the issuer", holds=None, **shapes)
    elif "not verified" in ended.errors + ended.out:
        trial.findings.add("hardware-chain", "hsmctl rejects the chains of the given roots", holds=False, **shapes)
    raise command_failure(line, ended)


def initialize(trial: Trial) -> None:
    """Finish the cluster. If hsmctl has rejected the HSM, OpenSSL and boto3 initialize it first."""
    trial.require_room(hsms=2)
    trial.seen["initialized_by"] = "hsmctl" if trial.is_verified else "plain AWS calls"
    if not trial.is_verified:
        plain_aws.initialize(trial)
    trial.hsmctl(f"{cluster_up(trial)} {OWN_CA} --confirm {trial.record.cluster_name}")
    trial.is_up = True
    if len({hsm["AvailabilityZone"] for hsm in trial.hsms() if hsm["State"] == "ACTIVE"}) != 2:
        raise StepFailed("AWS does not list ACTIVE HSMs in two AZs")


def ensure_two_hsms(trial: Trial) -> None:
    """The later steps need an activated cluster with two HSMs, and not that `cluster up` has got to its end."""
    if [hsm["State"] for hsm in trial.settled_hsms()] != ["ACTIVE", "ACTIVE"]:
        trial.seen["second_hsm_by"] = "plain AWS calls"
        plain_aws.scale(trial, 2)
    if not trial.is_up:
        plain_host.follow_hsms(trial)


def _has_csr(trial: Trial) -> bool:
    return any(cluster.get("Certificates", {}).get("ClusterCsr") for cluster in trial.watch.look())


def _parse(pem: str) -> x509.Certificate | None:
    try:
        return x509.load_pem_x509_certificate(pem.encode())
    except ValueError, x509.InvalidVersion:
        return None


def _shape(pem: str) -> dict[str, object] | str:
    """Describe a certificate without its names, numbers and keys."""
    certificate = _parse(pem)
    if certificate is None:
        return "unreadable" if pem else "absent"
    shape: dict[str, object] = {
        "version": certificate.version.name,
        "signature": certificate.signature_algorithm_oid.dotted_string,
        "key": certificate.public_key_algorithm_oid.dotted_string,
        "subject": "unreadable",
        "extensions": "unreadable",
    }
    with suppress(ValueError):
        shape["subject"] = [attribute.rfc4514_attribute_name for attribute in certificate.subject]
    with suppress(ValueError, x509.DuplicateExtension):
        shape["extensions"] = [extension.oid.dotted_string for extension in certificate.extensions]
    return shape


def _read_roots(path: Path) -> Iterator[x509.Certificate]:
    """Yield the certificates in a file, or in the files of an archive."""
    contents = [path.read_bytes()]
    if zipfile.is_zipfile(path):
        with zipfile.ZipFile(path) as archive:
            contents = [archive.read(name) for name in archive.namelist()]
    for content in contents:
        with suppress(ValueError):
            yield from x509.load_pem_x509_certificates(content)
        with suppress(ValueError):
            yield x509.load_der_x509_certificate(content)
