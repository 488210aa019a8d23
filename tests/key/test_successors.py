"""What has used a key or certificate goes on working after a rotation or a renewal."""

from pathlib import Path

import pytest
from support.key.key_token import working_in

from hsmctl.base.errors import DeviceError, ExitCode
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.labels import public_label_like
from hsmctl.key.rules.ssh_agent_messages import parse_request, with_length
from hsmctl.key.using.ssh_agent import SshAgents
from hsmctl.token.rules.key_name import KeyName


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("successors")) as world:
        yield world


def pair_with_two_labels(world, label):
    world.key(f"generate ec --label {label}")
    world.key(f"rename 'pkcs11:object={label};type=public' {label}-pub")


@pytest.mark.parametrize(
    ("private", "public", "new", "expected"),
    [
        ("web", "web", "next", "next"),
        ("signer-1", "signer-1-pub", "signer-2", "signer-2-pub"),
        ("signer-1", "pub_signer-1", "signer-2", "pub_signer-2"),
        ("tls:Private", "tls:Public", "tls2:Private", "tls2:Public"),
        ("tls-priv", "tls", "tls2-priv", "tls2"),
        ("app-priv-2026", "app-pub-2026", "app-priv-2027", "app-pub-2027"),
        ("tls:Private", "tls:Public", "tls2", "tls2-pub"),
        ("a-priv", "a-pub", "b-pub", "b-pub-pub"),
    ],
)
def test_the_public_label_follows_the_pattern_of_the_old_pair(private, public, new, expected):
    assert public_label_like(private.encode(), public.encode(), new.encode()) == expected.encode()


@pytest.mark.parametrize(("label", "option"), [("first", "--label"), ("second", "--rename-old")])
def test_a_pair_with_two_labels_keeps_two(world, label, option):
    pair_with_two_labels(world, label)
    world.key(f"rotate {label} {option} {label}-2 --dry-run", says=f"{label}-2-pub")
    world.key(f"rotate {label} {option} {label}-2")
    assert world.key(f"find {label} class:public -o name").out.split() == [f"{label}-2-pub", f"{label}-pub"]


def test_the_public_label_must_be_free_too(world):
    pair_with_two_labels(world, "third")
    world.key("generate aes --label taken-pub")
    for option in ("--label", "--rename-old"):
        world.key(f"rotate third {option} taken --dry-run", ExitCode.CONFLICT, "taken-pub")


def test_a_running_agent_follows_its_key_and_never_takes_the_successor(world):
    world.key("generate ec --label ssh")
    connection = world.hsmctl()
    with connection.use(SshAgents).open_signer(
        connection.replicas.tokens(), [KeyName.parse("ssh")], seconds=300
    ) as signer:
        (public_key,) = signer.keys
        request = parse_request(bytes([13]) + with_length(public_key) + with_length(b"data") + bytes(4))
        signer.close()
        world.key("rotate ssh --rename-old ssh-old")
        offered, _ = signer.sign(request)
        assert offered.name == "ssh-old"
        world.real["alpha"].objects.destroy(offered.key)
        with pytest.raises(DeviceError):
            signer.sign(request)


def test_only_the_export_of_the_older_certificate_names_the_other(world):
    for key, label, days in (("www", "www", 2), ("www", "www-renewed", 365), ("shop", "shop", 700)):
        if key == label:
            world.key(f"generate ec --label {key}")
        world.key(f"selfsign {key} --subject CN=www --days {days} --out {label}.crt")
        world.key(f"cert import {label}.crt --label {label}")
    for line in ("cert export www", "export 'pkcs11:object=www;type=cert'"):
        assert "hsmctl key cert export www-renewed" in world.key(line).err
    renewed = world.key("cert export www-renewed")
    assert renewed.out == Path("www-renewed.crt").read_text()
    assert "warning" not in renewed.err


def test_a_renewed_certificate_with_another_id_is_named(world):
    world.key("generate ec --label mail --id 71")
    for label, days in (("mail", 2), ("mail-renewed", 365)):
        world.key(f"selfsign mail --subject CN=mail --days {days} --out {label}.crt")
        world.key(f"cert import {label}.crt --label {label} --key mail")
    objects = world.real["alpha"].objects
    (renewed,) = objects.find({"label": b"mail-renewed"})
    objects.change(renewed, {"id": b"other"})
    assert "hsmctl key cert export mail-renewed" in world.key("cert export mail").err


def test_a_certificate_whose_subject_cannot_be_read_stops_no_export(world):
    world.key("generate ec --label legacy")
    world.key("selfsign legacy --subject CN=Zurich --out legacy.crt")
    world.key("cert import legacy.crt --label legacy")
    (certificate,) = KeyFormats().certificates(Path("legacy.crt").read_bytes())
    in_latin1 = certificate.template["value"].replace(b"\x0c\x06Zurich", b"\x14\x06Z\xfcrich")
    world.real["alpha"].objects.create({**certificate.template, "label": b"latin1", "token": True, "value": in_latin1})
    world.key("cert export latin1 --format der --out latin1.der")
    assert Path("latin1.der").read_bytes() == in_latin1
    assert world.key("cert export legacy").out == Path("legacy.crt").read_text()
