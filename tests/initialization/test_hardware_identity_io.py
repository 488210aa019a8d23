"""Tests that hardware is verified only if both certificate chains are correct, and that errors name the wrong part."""

from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from support.initialization.certificates import Issuer, csr, root, tampered
from support.world import NOW, FakeClock

from hsmctl.aws.cluster import Certificates
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Denied, UsageError
from hsmctl.initialization.io.hardware_identity import HardwareVerifier
from hsmctl.lab.aws.cluster_certificates import AWS_ROOT, MANUFACTURER_ROOT, create_certificates

LATE, EARLY = (-20, -10), (10, 20)
KEY, HARDWARE_KEY, OTHER_KEY = (ec.generate_private_key(ec.SECP256R1()) for _ in range(3))
AWS, MANUFACTURER, STRANGER = root("AWS", NOW), root("Marvell", NOW), root("Mallory", NOW)
HARDWARE = AWS.below("hardware", NOW, HARDWARE_KEY)
REQUEST = csr(KEY)
SHOWN = Certificates(
    csr=REQUEST,
    hsm=HARDWARE.sign(REQUEST, NOW),
    aws_hardware=HARDWARE.pem,
    manufacturer_hardware=MANUFACTURER.below("hardware", NOW, HARDWARE_KEY).pem,
)
"""Correct certificates."""


@dataclass(frozen=True)
class Case:
    """One wrong certificate and the expected message."""

    says: str
    aws: Issuer = AWS
    manufacturer: Issuer = MANUFACTURER
    csr: str | None = SHOWN.csr
    hsm: str | None = SHOWN.hsm
    aws_hardware: str | None = SHOWN.aws_hardware
    manufacturer_hardware: str | None = SHOWN.manufacturer_hardware

    @property
    def shown(self) -> Certificates:
        return replace(
            SHOWN,
            csr=self.csr,
            hsm=self.hsm,
            aws_hardware=self.aws_hardware,
            manufacturer_hardware=self.manufacturer_hardware,
        )


def identity(folder: Path, aws: Issuer = AWS, manufacturer: Issuer = MANUFACTURER) -> HardwareVerifier:
    """A verifier with these root certificates."""
    (folder / "aws.pem").write_text(aws.pem)
    (folder / "manufacturer.pem").write_text(manufacturer.pem)
    return HardwareVerifier(
        aws_root=folder / "aws.pem", manufacturer_root=folder / "manufacturer.pem", clock=FakeClock()
    )


def test_correct_certificates_are_verified(tmp_path: Path) -> None:
    said = identity(tmp_path).verify(SHOWN)
    assert [sentence.partition(", SHA-256 ")[0] for sentence in said] == [
        "the AWS root is the one given",
        "the AWS hardware certificate is issued by the AWS root",
        "the HSM certificate is issued by the AWS hardware certificate",
        "the manufacturer root is the one given",
        "the manufacturer hardware certificate is issued by the manufacturer root",
        "the HSM certificate is issued by the manufacturer hardware certificate",
        "the certificate signing request is for the key of the HSM certificate and signed by it",
    ]
    assert all(len(sentence.partition(", SHA-256 ")[2].split(":")) == 32 for sentence in said[:-1])


def _hardware(issuer: Issuer, *, ca: bool = True, days: tuple[int, int] = (-1, 3652)) -> str:
    return issuer.below("hardware", NOW, HARDWARE_KEY, ca=ca, days=days).pem


@pytest.mark.parametrize(
    "case",
    [
        Case(
            "the AWS hardware certificate is not issued by the AWS root",
            aws_hardware=_hardware(Issuer(AWS.certificate, OTHER_KEY)),
        ),
        Case(
            "the manufacturer hardware certificate is not issued by the manufacturer root",
            manufacturer=root("Marvell", NOW),
        ),
        Case(
            "the HSM certificate is not issued by the AWS hardware certificate",
            aws_hardware=AWS.below("hardware", NOW, OTHER_KEY).pem,
        ),
        Case(
            "the HSM certificate is not issued by the manufacturer hardware certificate",
            manufacturer_hardware=MANUFACTURER.below("hardware", NOW, OTHER_KEY).pem,
        ),
        Case(
            "the HSM certificate is not issued by the AWS hardware certificate",
            hsm=Issuer(HARDWARE.certificate, OTHER_KEY).sign(REQUEST, NOW),
        ),
        Case("the AWS root is not issued by itself", aws=STRANGER.below("AWS", NOW)),
        Case("the AWS root is valid only from 2026-12-03", aws=root("AWS", NOW, AWS.key, days=EARLY)),
        Case(
            "the AWS root is not the certificate AWS CloudHSM Root G1 that AWS publishes",
            aws=(fake := root("AWS CloudHSM Root G1", NOW)),
            aws_hardware=fake.below("hardware", NOW, HARDWARE_KEY).pem,
        ),
        Case(
            "the AWS hardware certificate is not allowed to issue certificates", aws_hardware=_hardware(AWS, ca=False)
        ),
        Case("the AWS hardware certificate expired on 2026-11-13", aws_hardware=_hardware(AWS, days=LATE)),
        Case("the HSM certificate expired on 2026-11-13", hsm=HARDWARE.sign(REQUEST, NOW, LATE)),
        Case("the HSM certificate is valid only from 2026-12-03", hsm=HARDWARE.sign(REQUEST, NOW, EARLY)),
        Case("the key of the certificate signing request does not match the HSM certificate", csr=csr(OTHER_KEY)),
        Case(
            "the certificate signing request is not signed by its own key",
            csr=tampered(REQUEST, b"somebody", b"somebodx"),
        ),
        Case("the certificate signing request is missing", csr=None),
        Case("the certificate signing request is not PEM", csr="junk"),
        Case("the HSM certificate is missing", hsm=None),
        Case("the AWS hardware certificate is not a PEM certificate", aws_hardware="junk"),
        Case("the manufacturer hardware certificate is missing", manufacturer_hardware=""),
    ],
    ids=lambda case: case.says,
)
def test_the_error_names_the_wrong_certificate(tmp_path: Path, case: Case) -> None:
    with pytest.raises(Denied) as denied:
        identity(tmp_path, case.aws, case.manufacturer).verify(case.shown)
    assert denied.value.what == "hardware not verified"
    assert denied.value.why.startswith(case.says)
    assert "do not initialize" in denied.value.hint


@pytest.mark.parametrize(
    ("aws", "aws_hardware"), [(STRANGER, SHOWN.aws_hardware), (AWS, _hardware(STRANGER))], ids=["root", "hardware"]
)
def test_the_error_names_the_issuer_of_a_missing_root(aws: Issuer, aws_hardware: str, tmp_path: Path) -> None:
    with pytest.raises(Denied, match=r"is issued by CN=(AWS|Mallory), and that AWS root was not given"):
        identity(tmp_path, aws).verify(replace(SHOWN, aws_hardware=aws_hardware))


@pytest.mark.parametrize("form", ["pem", "zip"])
def test_the_issuer_is_chosen_among_several_roots(form: str, tmp_path: Path) -> None:
    verifier = identity(tmp_path)
    roots = [root("Marvell", NOW), STRANGER, MANUFACTURER]
    if form == "pem":
        (tmp_path / "manufacturer.pem").write_text("".join(each.pem for each in roots))
    else:
        with ZipFile(tmp_path / "manufacturer.pem", "w") as archive:
            archive.writestr("readme.txt", "roots")
            for number, each in enumerate(roots):
                archive.writestr(f"roots/{number}.crt", each.certificate.public_bytes(Encoding.DER))
    assert len(verifier.verify(SHOWN)) == 7


@pytest.mark.parametrize(
    ("days", "says"),
    [
        (LATE, "warning: the AWS root expired on 2026-11-13"),
        ((-1000, 150), "warning: the AWS root expires on 2027-04-22"),
    ],
    ids=["expired", "soon"],
)
def test_an_expired_root_is_a_warning_and_still_verifies(days: tuple[int, int], says: str, tmp_path: Path) -> None:
    said = identity(tmp_path, root("AWS", NOW, AWS.key, days=days)).verify(SHOWN)
    assert [sentence.partition(";")[0] for sentence in said if "warning" in sentence] == [says]


def test_genuine_hardware_whose_certificate_ended_with_its_root_still_verifies(tmp_path: Path) -> None:
    aws = root("AWS", NOW, AWS.key, days=(-3650, -10))
    hardware = aws.below("hardware", NOW, HARDWARE_KEY, days=(-900, -10))
    shown = replace(SHOWN, aws_hardware=hardware.pem, hsm=hardware.sign(REQUEST, NOW, (-30, 3000)))
    said = identity(tmp_path, aws).verify(shown)
    assert [sentence.partition(";")[0] for sentence in said if "warning" in sentence] == [
        "warning: the AWS root expired on 2026-11-13",
        "warning: the AWS hardware certificate expired on 2026-11-13",
    ]


def test_the_labs_certificates_are_verified_only_with_its_own_roots(tmp_path: Path) -> None:
    certificates = create_certificates(tmp_path, "hsm-aaaaaaaaaaa", "FIPS", datetime.now(UTC))
    shown = Certificates(
        csr=certificates.csr,
        hsm=certificates.hsm_certificate,
        aws_hardware=certificates.aws_hardware_certificate,
        manufacturer_hardware=certificates.manufacturer_hardware_certificate,
    )
    roots = {"aws_root": tmp_path / AWS_ROOT, "manufacturer_root": tmp_path / MANUFACTURER_ROOT}
    assert len(HardwareVerifier(**roots, clock=SystemClock()).verify(shown)) == 7
    swapped = {"aws_root": roots["manufacturer_root"], "manufacturer_root": roots["aws_root"]}
    with pytest.raises(Denied, match="that AWS root was not given"):
        HardwareVerifier(**swapped, clock=SystemClock()).verify(shown)


def test_a_root_that_cannot_be_read_is_a_usage_error(tmp_path: Path) -> None:
    nothing = tmp_path / "nothing.pem"
    with pytest.raises(UsageError, match=r"nothing\.pem: cannot be read"):
        HardwareVerifier(aws_root=nothing, manufacturer_root=nothing, clock=FakeClock()).verify(SHOWN)


def test_an_archive_of_roots_that_unpacks_to_more_than_a_mebibyte_is_refused(tmp_path):
    verifier = identity(tmp_path)
    with ZipFile(tmp_path / "manufacturer.pem", "w", ZIP_DEFLATED) as archive:
        archive.writestr("manual.txt", bytes(2 << 20))
    with pytest.raises(UsageError, match="larger than 1 MiB"):
        verifier.verify(SHOWN)
