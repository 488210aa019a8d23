"""Every cause of `status` has a scene in which an application judges its step, or a reason why it has none."""

import re
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from support.advice.causes import CERTIFICATE_REASONS, CERTIFICATE_SCENES, REASONS, SCENES_BY_CAUSE
from support.integration.service_world import ServiceWorld
from support.key.key_sites import TOOLS, TokenSite
from support.key.outside_ca import OutsideCa, as_pem
from support.world import NOW

from hsmctl.state.rules.certificates import CertificateKind
from hsmctl.status.rules.problem import Cause


def test_every_cause_has_a_scene_or_a_reason():
    assert sorted([*SCENES_BY_CAUSE, *REASONS]) == sorted(Cause)


def test_every_kind_of_certificate_has_a_scene_or_a_reason():
    assert sorted([*CERTIFICATE_SCENES, *CERTIFICATE_REASONS]) == sorted(CertificateKind)


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    world = ServiceWorld(tmp_path)
    with world.real.stack:
        world.as_cloudhsm()
        yield world


@pytest.mark.sample(law=13)
@pytest.mark.parametrize("maker", TOOLS)
def test_a_program_finds_the_renewed_certificate_as_it_found_the_old(world, maker):
    site = TokenSite(world)
    key = site.plant_as(maker, "ec", "releases", certified=False)
    ca = OutsideCa("Issuing", OutsideCa("Root", now=NOW), now=NOW)
    public_pem = site.key(f"export {key}").out
    Path("old.pem").write_bytes(as_pem(ca.issue("releases", public_pem, 5)))
    Path("new.pem").write_bytes(as_pem(ca.issue("releases", public_pem, 400)))
    site.key(f"cert import old.pem --key {key} --label jars --chain")
    objects = world.real["alpha"].objects
    (old,) = objects.find({"class": 1, "label": b"jars"})

    world.clock.sleep(timedelta(days=4).total_seconds())  # into the last third of its life
    (step,) = re.findall(r"next: hsmctl (key cert import .*)", world.run("status").out)
    world.do(step.replace("FILE", "new.pem"))

    found = objects.find({"class": 1, "id": old.identity.key_id} if old.identity.key_id else {"label": b"jars"})
    renewed = x509.load_pem_x509_certificate(Path("new.pem").read_bytes()).public_bytes(Encoding.DER)
    assert [(certificate.identity.label, certificate.der) for certificate in found] == [(b"jars", renewed)]
