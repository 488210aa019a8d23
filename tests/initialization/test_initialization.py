"""Tests initialization: it survives a crash at any point, submits once, and never submits anything unverified."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from support import world
from support.initialization.certificates import Issuer, csr, root
from support.initialization.initialization_world import (
    AWS,
    CUSTOMER,
    HARDWARE_KEY,
    MANUFACTURER,
    OTHER_KEY,
    OURS,
    REQUEST,
    SHOWN,
    STRANGER,
    Estate,
    Killed,
    with_hsm,
)
from support.world import CLUSTER, NOW

from hsmctl.aws.cluster import Certificates, ClusterState
from hsmctl.base.errors import Conflict, Denied, HsmctlError, UsageError
from hsmctl.cluster.hsm_actions import add_steps
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.rules.initialization import CaChoice, CaKind, HardwareCheck, InitializationStep
from hsmctl.initialization.initialization import Initializations


def records(folder: Path) -> int:
    """The number of journal records of a whole initialization."""
    estate = Estate(folder, words=True)
    estate.run()
    assert estate.cluster().state is ClusterState.INITIALIZED
    return len(list(estate.journal().records()))


def test_after_a_crash_at_any_record_the_cluster_is_initialized_once(tmp_path: Path) -> None:
    (tmp_path / "whole").mkdir()
    for place in range(1, records(tmp_path / "whole") + 1):
        for written in (False, True):
            folder = tmp_path / f"{place}-{written}"
            folder.mkdir()
            estate = Estate(folder, words=True)
            with pytest.raises(Killed):
                estate.run(place, written=written)
            estate.run()
            assert estate.cluster().state is ClusterState.INITIALIZED, (place, written)
            assert len(estate.plane.claims) == 1
            assert len(estate.cluster().hsms) == 1


def test_a_submission_whose_answer_was_lost_is_not_repeated(tmp_path: Path) -> None:
    estate = Estate(tmp_path)
    estate.plane.dies = True
    with pytest.raises(Killed):
        estate.run()
    estate.run()
    assert (len(estate.plane.claims), estate.cluster().state) == (1, ClusterState.INITIALIZED)


def test_an_initialization_with_another_certificate_is_an_error(tmp_path: Path) -> None:
    estate = Estate(tmp_path)
    estate.plane.dies = True
    with pytest.raises(Killed):
        estate.run()
    estate.plane.claims[:] = [STRANGER.sign(REQUEST, NOW)]
    with pytest.raises(Conflict, match="a different certificate"):
        estate.run()


@dataclass(frozen=True)
class WrongHardware:
    """One wrong certificate and the expected message."""

    says: str
    shown: Certificates = SHOWN
    roots: tuple[Issuer, Issuer] = (AWS, MANUFACTURER)
    error: type[HsmctlError] = Denied


FALSE = (
    WrongHardware("that AWS root was not given", roots=(STRANGER, MANUFACTURER)),
    WrongHardware("that manufacturer root was not given", roots=(AWS, STRANGER)),
    WrongHardware("HSM certificate is not issued by the AWS", replace(SHOWN, hsm=STRANGER.sign(REQUEST, NOW))),
    WrongHardware(
        "AWS hardware certificate expired",
        replace(SHOWN, aws_hardware=AWS.below("hardware", NOW, HARDWARE_KEY, days=(-20, -10)).pem),
    ),
    WrongHardware(
        "manufacturer hardware certificate expired",
        replace(SHOWN, manufacturer_hardware=MANUFACTURER.below("hardware", NOW, HARDWARE_KEY, days=(-20, -10)).pem),
    ),
    WrongHardware("key of the certificate signing request does not match", replace(SHOWN, csr=csr(OTHER_KEY))),
    WrongHardware("AWS hardware certificate is missing", replace(SHOWN, aws_hardware=None)),
)


@pytest.mark.parametrize("case", FALSE, ids=lambda case: case.says)
def test_wrong_hardware_certificates_are_named_and_nothing_is_submitted(case: WrongHardware, tmp_path: Path) -> None:
    estate = Estate(tmp_path, with_hsm(case.shown), roots=case.roots)
    with pytest.raises(case.error, match=case.says):
        estate.run()
    assert estate.plane.claims == []
    assert estate.cluster().state is ClusterState.UNINITIALIZED
    assert not (tmp_path / "ceremony" / CLUSTER / "signed.pem").exists()


def signed(estate: Estate) -> Initializations:
    """An initialization up to the signed CSR."""
    service = estate.service()
    service.fetch(estate.cluster())
    service.verify(estate.cluster(), HardwareCheck())
    service.sign(estate.cluster(), OURS)
    return service


def test_a_csr_that_changed_after_signing_is_refused(tmp_path: Path) -> None:
    estate = Estate(tmp_path, with_hsm())
    service = signed(estate)
    plan = service.plan_submit(estate.cluster())
    estate.plane.shown = replace(SHOWN, csr=csr(OTHER_KEY))

    with pytest.raises(Conflict, match="has changed since it was signed"):
        service.plan_submit(estate.cluster())
    journal = estate.journal()
    with pytest.raises(Conflict, match="has changed since it was signed"):
        list(estate.operations(journal).apply(plan, estate.playbook(journal)))
    with pytest.raises(Conflict, match="has changed since it was signed"):
        service.fetch(estate.cluster())
    where = service.get_status(estate.cluster())
    assert (where.stage, bool(where.critical)) == (InitializationStep.CHANGED, True)
    assert estate.plane.claims == []
    # After a restart the wrong CSR is refused too: its key is not the HSM's.
    service.fetch(estate.cluster(), restart=True)
    with pytest.raises(Denied, match="key of the certificate signing request"):
        service.verify(estate.cluster(), HardwareCheck())


def test_a_csr_that_changed_before_signing_is_refused(tmp_path: Path) -> None:
    estate = Estate(tmp_path, with_hsm())
    service = estate.service()
    service.fetch(estate.cluster())
    service.verify(estate.cluster(), HardwareCheck())
    estate.plane.shown = replace(SHOWN, csr=csr(OTHER_KEY))
    with pytest.raises(Conflict, match="has changed"):
        service.sign(estate.cluster(), OURS)


def test_each_step_names_the_next_command(tmp_path: Path) -> None:
    estate = Estate(tmp_path)
    service = estate.service()
    stages = [service.get_status(estate.cluster()).stage]
    estate.plane.create_hsm(CLUSTER, world.ZONES[0])
    estate.cluster()
    stages.append(service.get_status(estate.cluster()).stage)
    service.fetch(estate.cluster())
    stages.append(service.get_status(estate.cluster()).stage)
    service.verify(estate.cluster(), HardwareCheck())
    stages.append(service.get_status(estate.cluster()).stage)
    service.sign(estate.cluster(), OURS)
    stages.append(service.get_status(estate.cluster()).stage)
    journal = estate.journal()
    list(estate.operations(journal).apply(service.plan_submit(estate.cluster()), estate.playbook(journal)))
    where = service.get_status(estate.cluster())
    assert stages == [
        InitializationStep.NO_HSM,
        InitializationStep.CSR,
        InitializationStep.CSR,
        InitializationStep.VERIFIED,
        InitializationStep.SIGNED,
    ]
    assert (where.stage, where.next) == (InitializationStep.INITIALIZED, f"hsmctl cluster activate {CLUSTER}")
    assert "not activated" in where.critical
    written = "\n".join(service.connection.initializations.transcript(CLUSTER))
    for part in (
        "csr fetched",
        "identity verified",
        "CSR signed by the context's CA",
        "InitializeCluster accepted",
    ):
        assert part in written
    assert CertificateChecker().fingerprint(CUSTOMER.pem) in written


def test_unverified_hardware_is_signed_only_with_a_reason_and_stays_marked(tmp_path: Path) -> None:
    estate = Estate(tmp_path, with_hsm())
    service = estate.service()
    service.fetch(estate.cluster())
    with pytest.raises(Conflict, match="not verified"):
        service.sign(estate.cluster(), OURS)
    service.verify(estate.cluster(), HardwareCheck(skip="no roots at hand"))
    service.sign(estate.cluster(), OURS)
    assert service.connection.initializations.load(CLUSTER).unverified == "no roots at hand"
    assert "UNVERIFIED" in "\n".join(service.connection.initializations.transcript(CLUSTER))


def test_a_trust_anchor_that_ends_within_years_is_a_warning(tmp_path: Path) -> None:
    estate = Estate(tmp_path, with_hsm())
    short = root("Corp Root", NOW, days=(-1, 730))
    (tmp_path / "signed.pem").write_text(short.sign(REQUEST, NOW))
    (tmp_path / "anchor.pem").write_text(short.pem)
    named = CaChoice(ca=CaKind.OFFLINE, signed=str(tmp_path / "signed.pem"), anchor=str(tmp_path / "anchor.pem"))
    service = estate.service()
    service.verify(estate.cluster(), HardwareCheck())
    assert "expires on 2028-11-22, in 730 days" in service.plan(estate.cluster(), named, HardwareCheck()).warnings[0]
    service.sign(estate.cluster(), named)
    assert "expires on 2028-11-22, in 730 days" in service.plan_submit(estate.cluster()).warnings[0]


def test_a_certificate_from_an_offline_ca_is_accepted(tmp_path: Path) -> None:
    estate = Estate(tmp_path, with_hsm())
    service = estate.service()
    service.fetch(estate.cluster())
    service.verify(estate.cluster(), HardwareCheck())
    below = CUSTOMER.below("issuing", NOW)
    (tmp_path / "signed.pem").write_text(below.sign(REQUEST, NOW))
    (tmp_path / "anchor.pem").write_text(below.pem + CUSTOMER.pem)
    named = CaChoice(ca=CaKind.OFFLINE, signed=str(tmp_path / "signed.pem"), anchor=str(tmp_path / "anchor.pem"))
    assert service.sign(estate.cluster(), named).signed_by == "offline CA"
    service.plan_submit(estate.cluster())


def chain(length: int, moment: datetime = NOW) -> list[Issuer]:
    """CAs from the root down."""
    links = [root("root", moment)]
    for number in range(length - 1):
        links.append(links[-1].below(f"ca {number}", moment))
    return links


def long_chain() -> tuple[str, str]:
    links = chain(5)
    return links[-1].sign(REQUEST, NOW), "".join(link.pem for link in reversed(links))


def no_root() -> tuple[str, str]:
    below = CUSTOMER.below("issuing", NOW)
    return below.sign(REQUEST, NOW), below.pem


def weak() -> tuple[str, str]:
    issuer = root("weak", NOW, rsa.generate_private_key(65537, 1024))
    return issuer.sign(REQUEST, NOW), issuer.pem


def no_authority() -> tuple[str, str]:
    issuer = root("no CA", NOW, ca=False)
    return issuer.sign(REQUEST, NOW), issuer.pem


def expired() -> tuple[str, str]:
    return CUSTOMER.sign(REQUEST, NOW, days=(-20, -10)), CUSTOMER.pem


@pytest.mark.parametrize(
    ("handed", "says"),
    [
        (lambda: (CUSTOMER.sign(csr(OTHER_KEY), NOW), CUSTOMER.pem), "does not match the CSR"),
        (lambda: (STRANGER.sign(REQUEST, NOW), CUSTOMER.pem), "is not issued by"),
        (lambda: ("no PEM", CUSTOMER.pem), "neither a PEM"),
        (long_chain, "has 5 certificates"),
        (no_root, "not issued by itself"),
        (weak, "neither RSA 2048"),
        (no_authority, "is not a CA"),
        (expired, "not valid today"),
    ],
)
def test_certificates_that_break_cloudhsms_rules_are_refused(
    handed: Callable[[], tuple[str, str]], says: str, tmp_path: Path
) -> None:
    estate = Estate(tmp_path, with_hsm())
    service = estate.service()
    service.fetch(estate.cluster())
    service.verify(estate.cluster(), HardwareCheck())
    for name, text in zip(("signed", "anchor"), handed(), strict=True):
        (tmp_path / f"{name}.pem").write_text(text)
    named = CaChoice(ca=CaKind.OFFLINE, signed=str(tmp_path / "signed.pem"), anchor=str(tmp_path / "anchor.pem"))
    with pytest.raises(Conflict, match=says):
        service.sign(estate.cluster(), named)
    assert service.connection.initializations.document(CLUSTER, "signed.pem") is None


def test_a_new_ca_key_is_encrypted_and_outside_the_state_folder(tmp_path: Path) -> None:
    (tmp_path / "state").mkdir()
    estate = Estate(tmp_path / "state", with_hsm())
    service = estate.service()
    service.fetch(estate.cluster())
    service.verify(estate.cluster(), HardwareCheck())
    inside = CaChoice(ca=CaKind.NEW, key=str(tmp_path / "state" / "ca.key"), certificate="x", name="CA")
    with pytest.raises(UsageError, match="private keys are not kept"):
        service.sign(estate.cluster(), inside)
    key = tmp_path / "media" / "ca.key"
    named = CaChoice(ca=CaKind.NEW, key=str(key), certificate=str(key) + ".crt", name="Example Ltd")
    service.sign(estate.cluster(), named)
    assert "ENCRYPTED" in key.read_text()
    assert key.stat().st_mode & 0o777 == 0o600
    kept = "".join(path.read_text() for path in (tmp_path / "state").rglob("*") if path.is_file())
    assert "PRIVATE KEY" not in kept


def new_ca(folder: Path) -> tuple[Estate, dict[str, str]]:
    (folder / "state").mkdir()
    estate = Estate(folder / "state", with_hsm())
    estate.service().verify(estate.cluster(), HardwareCheck())
    return estate, CaChoice(ca=CaKind.NEW, key=f"{folder}/ca.key", certificate=f"{folder}/ca.key.crt", name="CA")


@pytest.mark.parametrize("there", [("key",), ("certificate",), ("key", "certificate")])
def test_a_new_ca_neither_replaces_nor_uses_other_files(there: tuple[str, ...], tmp_path: Path) -> None:
    estate, named = new_ca(tmp_path)
    other = {"key": b"another key", "certificate": CUSTOMER.pem.encode()}
    for name in there:
        Path(getattr(named, name)).write_bytes(other[name])
    with pytest.raises(UsageError, match="the file exists"):
        estate.service().sign(estate.cluster(), named)
    assert {each.read_bytes() for each in tmp_path.glob("ca.*")} == {other[name] for name in there}


@pytest.mark.parametrize("has_certificate", [True, False])
def test_an_interrupted_new_ca_is_completed_with_its_key(tmp_path: Path, *, has_certificate: bool) -> None:
    estate, named = new_ca(tmp_path)
    with pytest.raises(Killed):
        estate.service(estate.journal(1)).sign(estate.cluster(), named)
    made = {each: each.read_bytes() for each in tmp_path.glob("ca.*")}
    if not has_certificate:
        Path(named.certificate).unlink()
    assert estate.service().sign(estate.cluster(), named).signed_sha256
    assert {each: each.read_bytes() for each in tmp_path.glob("ca.*")} == made


def test_a_stored_relative_path_is_refused_until_it_is_not_needed(tmp_path: Path) -> None:
    estate, named = new_ca(tmp_path)
    plan = estate.service().plan(estate.cluster(), replace(named, key="ca.key"), HardwareCheck())
    dying, journal = estate.journal(1, written=True), estate.journal()
    with pytest.raises(Killed):
        list(estate.operations(dying).apply(plan, estate.playbook(dying)))
    with pytest.raises(Conflict, match=r"ca\.key may not be the same file"):
        list(estate.operations(journal).resume("OP0", estate.playbook(journal), confirmed=True))
    estate.service().sign(estate.cluster(), named)
    estate.run()
    assert len(estate.plane.claims) == 1


def test_a_planned_submission_does_not_send_a_later_ca(tmp_path: Path) -> None:
    estate, named = new_ca(tmp_path)
    estate.service().sign(estate.cluster(), OURS)
    plan, journal = estate.service().plan_submit(estate.cluster()), estate.journal()
    estate.service().sign(estate.cluster(), named)
    with pytest.raises(Conflict, match="with a different CA"):
        list(estate.operations(journal).apply(plan, estate.playbook(journal)))
    assert not estate.plane.claims


def test_a_protected_context_needs_a_reason_for_a_software_ca(tmp_path: Path) -> None:
    estate = Estate(tmp_path, with_hsm(), protected=True)
    service = estate.service()
    service.fetch(estate.cluster())
    service.verify(estate.cluster(), HardwareCheck())
    with pytest.raises(Denied, match="protected"):
        service.sign(estate.cluster(), CaChoice(ca=CaKind.FILE, key="k", certificate="c"))


def test_an_initialized_cluster_is_not_initialized_again(tmp_path: Path) -> None:
    estate = Estate(tmp_path)
    estate.run()
    with pytest.raises(Conflict, match="initialized"):
        estate.service().plan(estate.cluster(), OURS, HardwareCheck())


def test_an_hsm_is_added_only_if_the_cluster_has_none(tmp_path: Path) -> None:
    estate = Estate(tmp_path)
    plan = estate.service().plan(estate.cluster(), OURS, HardwareCheck())
    assert plan.steps[:2] == add_steps(estate.cluster(), [world.ZONES[0]])
    there = Estate(tmp_path, with_hsm())
    assert len(there.service().plan(there.cluster(), OURS, HardwareCheck()).steps) == 5
