"""Verifies that a cluster's first HSM is genuine hardware (CloudHSM user guide, verify-hsm-identity).

Initialization does this before it signs the cluster's CSR. The HSM's certificate must chain to both AWS's root and the
manufacturer's root, which the operator supplies as files, and the CSR must have the HSM's key. `certificate_chain`,
which imports the slow `cryptography`, is imported only when something is verified.
"""

from io import BytesIO
from pathlib import Path
from zipfile import BadZipFile, ZipFile, is_zipfile

from hsmctl.aws.cluster import Certificates
from hsmctl.base.clock import Clock
from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import LARGEST, read_bytes
from hsmctl.cluster.rules.initialization import HardwareCheck
from hsmctl.connection import Service
from hsmctl.state.rules.initialization import HardwareStatement


class HardwareVerifier:
    """Verifies that a cluster's first HSM is genuine hardware."""

    def __init__(self, *, aws_root: Path, manufacturer_root: Path, clock: Clock) -> None:
        """Each file holds one or several root certificates; the files are read later."""
        self._aws_root = aws_root
        self._manufacturer_root = manufacturer_root
        self._clock = clock

    def check_roots(self) -> None:
        """Raise UsageError if a file with root certificates cannot be read, or holds none."""
        from hsmctl.cluster.io.certificate_chain import parse_roots

        parse_roots("AWS root", _read_root_certificates(self._aws_root))
        parse_roots("manufacturer root", _read_root_certificates(self._manufacturer_root))

    def verify(self, certificates: Certificates) -> tuple[HardwareStatement, ...]:
        """Verify both certificate chains and that the CSR's key is the HSM's; returns one sentence for each check.

        Raises:
            Denied: a check failed; the error names the certificate.
            UsageError: a root certificate cannot be read.
        """
        from hsmctl.cluster.io.certificate_chain import issuing_root, parse_certificate, verify_chain, verify_csr

        moment = self._clock.now()
        hsm = parse_certificate("HSM certificate", certificates.hsm)
        aws = parse_certificate("AWS hardware certificate", certificates.aws_hardware)
        manufacturer = parse_certificate("manufacturer hardware certificate", certificates.manufacturer_hardware)
        aws_root = issuing_root("AWS root", _read_root_certificates(self._aws_root), aws)
        manufacturer_root = issuing_root(
            "manufacturer root", _read_root_certificates(self._manufacturer_root), manufacturer
        )
        return (
            *verify_chain((aws_root, aws, hsm), moment),
            *verify_chain((manufacturer_root, manufacturer, hsm), moment),
            verify_csr(certificates.csr, hsm),
        )


def _read_root_certificates(path: Path) -> list[bytes]:
    """Return the content of a root certificate file, or of each file in it if it is a zip archive.

    The manufacturer publishes its roots as a zip archive.
    """
    try:
        data = read_bytes(path)
        if not is_zipfile(BytesIO(data)):
            return [data]
        with ZipFile(BytesIO(data)) as archive:
            if sum(member.file_size for member in archive.infolist()) > LARGEST:
                raise UsageError(str(path), "it is larger than 1 MiB", "check that it is the right file")
            return [archive.read(member) for member in archive.infolist() if not member.is_dir()]
    except (OSError, BadZipFile) as error:
        why = f"cannot be read: {getattr(error, 'strerror', None) or error}"
        hint = "correct this path in --aws-root, --manufacturer-root or hardware_roots"
        raise UsageError(f"root certificate {path}", why, hint) from error


class HardwareRoots(Service):
    """The root certificates of AWS and of the HSM's manufacturer."""

    def verifier(self, roots: HardwareCheck) -> HardwareVerifier | None:
        """Return a verifier for the root files in `roots`, or else the context's; None if neither has both."""
        if roots.aws_root and roots.manufacturer_root:
            aws_root = Path(roots.aws_root)
            manufacturer_root = Path(roots.manufacturer_root)
        elif len(self.context.hardware_roots) == 2:
            aws_root, manufacturer_root = self.context.hardware_roots
        else:
            return None
        return HardwareVerifier(aws_root=aws_root, manufacturer_root=manufacturer_root, clock=self.clock)
