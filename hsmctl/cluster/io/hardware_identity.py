"""Verifies that a cluster's first HSM is genuine hardware (user guide, verify-hsm-identity).

`certificate_chain`, which imports `cryptography`, is imported only when something is verified.
"""

from __future__ import annotations

from io import BytesIO
from pathlib import Path
from zipfile import BadZipFile, ZipFile, is_zipfile

from hsmctl.aws.cluster import Certificates
from hsmctl.base.errors import UsageError
from hsmctl.base.ports import Clock
from hsmctl.base.text_file import LARGEST, read_bytes


class HardwareVerifier:
    """Implements HardwareIdentity with AWS's and the manufacturer's roots, which the operator obtained out of band."""

    def __init__(self, *, aws_root: Path, manufacturer_root: Path, clock: Clock) -> None:
        """Each file holds one or several root certificates; the files are read later."""
        self._aws_root = aws_root
        self._manufacturer_root = manufacturer_root
        self._clock = clock

    def verify(self, certificates: Certificates) -> tuple[str, ...]:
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
        if not is_zipfile(BytesIO(data := read_bytes(path))):
            return [data]
        with ZipFile(BytesIO(data)) as archive:
            if sum(member.file_size for member in archive.infolist()) > LARGEST:
                raise UsageError(str(path), "it holds more than 1 MiB", "check that it is the right file")
            return [archive.read(member) for member in archive.infolist() if not member.is_dir()]
    except (OSError, BadZipFile) as error:
        why = f"cannot be read: {getattr(error, 'strerror', None) or error}"
        raise UsageError(f"root certificate {path}", why, "set hardware_roots in the context") from error
