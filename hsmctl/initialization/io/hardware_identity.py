"""Verifies that a cluster's first HSM is genuine hardware (user guide, verify-hsm-identity).

`certificate_chain`, which imports `cryptography`, is imported only when something is verified.
"""

from __future__ import annotations

from collections.abc import Mapping
from io import BytesIO
from pathlib import Path
from zipfile import BadZipFile, ZipFile, is_zipfile

from hsmctl.aws.cluster import Certificates
from hsmctl.base.clock import Clock
from hsmctl.base.errors import UsageError
from hsmctl.base.text_file import LARGEST, read_bytes
from hsmctl.connection import Service
from hsmctl.state.rules.initialization import Statement


class HardwareVerifier:
    """Verifies that a cluster's first HSM is genuine hardware."""

    def __init__(self, *, aws_root: Path, manufacturer_root: Path, clock: Clock) -> None:
        """Each file holds one or several root certificates; the files are read later."""
        self._aws_root = aws_root
        self._manufacturer_root = manufacturer_root
        self._clock = clock

    def check_roots(self) -> None:
        """Raise UsageError if a file with root certificates cannot be read."""
        for path in (self._aws_root, self._manufacturer_root):
            _read(path)

    def verify(self, certificates: Certificates) -> tuple[Statement, ...]:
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
        aws_root = issuing_root("AWS root", _read(self._aws_root), aws)
        manufacturer_root = issuing_root("manufacturer root", _read(self._manufacturer_root), manufacturer)
        return (
            *verify_chain((aws_root, aws, hsm), moment),
            *verify_chain((manufacturer_root, manufacturer, hsm), moment),
            verify_csr(certificates.csr, hsm),
        )


def _read(path: Path) -> list[bytes]:
    """Read a file with root certificates; of a zip archive, as the manufacturer publishes it, all files."""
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

    def verifier(self, roots: Mapping[str, str]) -> HardwareVerifier | None:
        """Verifies against the roots that are named, or against the context's; None without them."""
        if "aws_root" in roots and "manufacturer_root" in roots:
            aws_root = Path(roots["aws_root"])
            manufacturer_root = Path(roots["manufacturer_root"])
        elif len(self.context.hardware_roots) == 2:
            aws_root, manufacturer_root = self.context.hardware_roots
        else:
            return None
        return HardwareVerifier(aws_root=aws_root, manufacturer_root=manufacturer_root, clock=self.clock)
