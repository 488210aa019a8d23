"""What a command has read of a certificate reaches `status`, the metrics and the audit, until it is renewed."""

import re
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from support.initialization import certificates
from support.integration.service_world import ServiceWorld
from support.key.holders import Holder
from support.key.missing_keys import missing, report
from support.key.outside_ca import as_pem
from support.world import CLUSTER, HSMS, NOW, aws_context

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.state.remember import store as store_observations
from hsmctl.state.rules.certificate_readings import certificate_readings, reading_observation

CA = certificates.root("clients", NOW)
KEY = ec.generate_private_key(ec.SECP256R1())
CONFIRM = f"--confirm {CLUSTER[-6:]}"


def lasting(days, name="app"):
    return CA.below(name, NOW, KEY, ca=False, days=(-100, days)).pem


@pytest.fixture(scope="module")
def token_world(tmp_path_factory):
    world = ServiceWorld(tmp_path_factory.mktemp("certificates"))
    with world.real.stack:
        yield world


@pytest.fixture
def world(token_world, tmp_path, monkeypatch):
    """A cluster with mutual TLS, whose host app1 has a certificate for three more days."""
    monkeypatch.chdir(tmp_path)
    world = token_world
    objects = world.real["alpha"].objects
    for key in objects.find({}):
        objects.destroy(key)
    world.reset()
    world.as_cloudhsm()
    (token,) = world.context.tokens
    clients = (ClientEntry(name="app1", exec=("false",)),)
    world.context = replace(aws_context(), tokens=(token,), clients=clients, user=token.user, password=token.password)
    world.consoles.cluster.anchors["0x01"] = (CA.pem, set(HSMS))
    world.consoles.cluster.client_certificate = "/client.pem"
    world.clients.shown = {"app1": "/client.pem"}
    world.clients.certificates = {"app1": lasting(3)}
    return world


def cluster_row(world, *options):
    (row,) = world.run("status", *options, "-o", "json").document["data"]["clusters"]
    return row


def alarms(world, *options):
    findings = cluster_row(world, *options)["findings"]
    return {row["about"]: row["severity"] for row in findings if row["topic"] == "certificate" and row["about"]}


def store(world, label, pem):
    Path("new.pem").write_text(pem)
    world.do(f"key cert import new.pem --label {label}")


@pytest.mark.parametrize("check", ["client check", "mtls status", "sync check", "posture check", "status --all"])
def test_a_check_notes_a_client_certificate_and_its_renewal(world, check):
    assert alarms(world) == {}
    world.run(*check.split())
    assert alarms(world) == {"client app1": "warning"}
    world.clients.certificates["app1"] = lasting(365)
    world.run(*check.split())
    assert alarms(world) == {}


@pytest.mark.parametrize("check", ["client check", "posture check", "status --all"])
def test_a_check_reports_the_client_certificate_that_it_has_just_read(world, check):
    assert f"expires on {NOW + timedelta(days=3):%Y-%m-%d}" in world.run(*check.split()).out


def test_a_certificate_expires_without_being_read_again(world):
    world.clients.certificates["app1"] = lasting(40)
    world.run("client", "check")
    assert alarms(world) == {}
    world.clock.sleep(timedelta(days=41).total_seconds())
    assert alarms(world) == {"client app1": "critical"}


def test_the_advised_command_clears_a_client_certificate(world):
    world.run("client", "check")
    assert "client configure app1" in world.run("status").out
    world.clients.certificates["app1"] = lasting(365)
    world.do("client configure app1 --client-cert /new.pem --client-key /k")
    assert alarms(world) == {}


def test_a_file_that_cannot_be_read_clears_nothing(world):
    world.run("client", "check")
    world.clients.certificates.clear()
    world.run("client", "check")
    assert alarms(world) == {"client app1": "warning"}
    assert "client" in cluster_row(world)["unread_certificates"]


def test_only_a_host_that_has_left_the_context_can_be_dismissed(world):
    world.run("client", "check")
    world.run("sync", "dismiss", "app1", "--reason", "retired")
    assert alarms(world) == {"client app1": "warning"}
    world.context = replace(world.context, clients=())
    assert "sync dismiss app1" in world.run("status").out
    world.do("sync dismiss app1 --reason retired")
    assert alarms(world) == {}


def test_a_trust_anchor_is_judged_when_it_is_read_and_until_it_is_removed(world):
    world.clients.certificates["app1"] = lasting(365)
    world.consoles.cluster.anchors["0x02"] = (certificates.root("old", NOW, days=(-9, 9)).pem, set(HSMS))
    assert alarms(world, "--host") == {"anchor 0x02": "warning"}
    assert alarms(world) == {"anchor 0x02": "warning"}
    world.do(f"mtls deregister 0x02 {CONFIRM}")
    assert alarms(world) == {}


def test_a_stored_certificate_raises_an_alarm_until_it_has_a_successor(world):
    store(world, "releases", lasting(5))
    assert alarms(world) == {"stored releases": "warning"}
    store(world, "renewed", lasting(400))
    assert alarms(world) == {}
    standings = {row["name"]: row["standing"] for row in cluster_row(world)["certificates"] if row["kind"] == "stored"}
    assert standings == {"releases": "superseded", "renewed": "valid"}


def test_the_advised_import_clears_a_stored_certificate(world):
    world.do("key generate ec --label releases")
    for days in (5, 400):
        world.do(f"key selfsign releases --subject CN=Releases --days {days} --out {days}.pem")
    world.do("key cert import 5.pem --key releases")
    assert alarms(world) == {}
    world.clock.sleep(timedelta(days=4).total_seconds())
    (advice,) = re.findall(r"next: hsmctl (key cert import .*)", world.run("status").out)
    world.do(advice.replace("FILE", "400.pem"))
    assert alarms(world) == {}


@pytest.fixture(params=["releases", "next"])
def doubled(world, request):
    """The key `releases` has two certificates with its id, and neither expires soon. 400.pem is the newer."""
    world.do("key generate ec --label releases")
    for days in (200, 400):
        world.do(f"key selfsign releases --subject CN=Releases --days {days} --out {days}.pem")
    world.do("key cert import 200.pem --key releases")
    world.do(f"key cert import 400.pem --key releases --label {request.param} --allow-duplicate")
    return world


@pytest.mark.parametrize("command", ["status", "key cert list"])
def test_the_printed_steps_leave_one_certificate_with_the_id(doubled, command):
    ran = doubled.run(*command.split())
    said = ran.out + ran.err
    assert "has the same id as its renewal" in said
    Path("exported.pem").write_text(doubled.do(re.search(r"hsmctl\s+(key cert export .*)\n +afterwards", said)[1]).out)
    doubled.do(re.search(r"hsmctl (key cert import .*)", said)[1].replace("FILE", "exported.pem"))
    assert doubled.do("key cert list -o name").out == "releases\n"
    assert doubled.do("key cert export releases").out == Path("400.pem").read_text()
    assert alarms(doubled) == {}


def test_two_certificates_with_one_id_are_an_alarm_until_it_is_dismissed(doubled):
    assert alarms(doubled) == {"stored releases": "warning"}
    doubled.do("sync dismiss releases --reason 'both are needed'")
    assert alarms(doubled) == {}


def test_the_list_does_not_warn_of_a_dismissed_certificate(doubled):
    doubled.do("sync dismiss releases --reason 'both are needed'")
    assert "has the same id" not in doubled.do("key cert list").err


def test_an_old_certificate_that_has_the_id_of_another_key_is_deleted(world):
    other_key = ec.generate_private_key(ec.SECP256R1())
    Path("old.pem").write_text(lasting(200))
    Path("new.pem").write_text(CA.below("app", NOW, other_key, ca=False, days=(-1, 400)).pem)
    for name in ("old", "new"):
        world.do(f"key import {name}.pem --label {name} --id 0a --allow-duplicate")
    (step,) = re.findall(r"hsmctl (key delete .*)", world.run("status").out)
    world.do(f"{step} {CONFIRM}")
    assert world.do("key cert list -o name").out == "new\n"


def of_another_key(days):
    return CA.below("app", NOW, ec.generate_private_key(ec.SECP256R1()), ca=False, days=(-1, days)).pem


def test_beside_another_key_a_certificate_warns_until_its_end(world):
    store(world, "drivers", lasting(5))
    store(world, "installers", of_another_key(400))
    assert alarms(world) == {"stored drivers": "warning"}
    world.clock.sleep(timedelta(days=6).total_seconds())
    assert alarms(world) == {}


@pytest.mark.parametrize("step", [r"key delete .*?(?= or dismiss)", r"sync dismiss .*?--reason unused"])
@pytest.mark.parametrize("printer", ["key cert import", "key import", "status"])
def test_each_printed_step_ends_the_warning_after_a_change_of_key(world, printer, step):
    store(world, "old", lasting(200))
    Path("new.pem").write_text(of_another_key(400))
    said = world.do(f"{printer.replace('status', 'key cert import')} new.pem --label new").err
    if printer == "status":
        world.clock.sleep(timedelta(days=190).total_seconds())
        (said,) = (row["suggestion"] for row in cluster_row(world)["findings"] if row["about"] == "stored old")
    line = re.search(step, said)[0]
    world.do(f"{line} {CONFIRM}" if "delete" in line else line)
    world.clock.sleep((NOW + timedelta(days=195) - world.clock.now()).total_seconds())
    assert alarms(world) == {}


@pytest.mark.parametrize("state", ["expired", "dismissed", "renewed"])
def test_an_import_does_not_name_a_certificate_that_will_raise_no_alarm(world, state):
    store(world, "old", lasting(-1 if state == "expired" else 5))
    if state == "dismissed":
        world.do("sync dismiss old --reason unused")
    if state == "renewed":
        store(world, "renewed", lasting(900))
    Path("new.pem").write_text(of_another_key(400))
    assert "same subject" not in world.do("key cert import new.pem --label new").err


def test_an_expired_certificate_with_the_id_of_another_key_is_only_a_warning(world):
    for name, pem in (("old", lasting(-1)), ("new", of_another_key(400))):
        Path("new.pem").write_text(pem)
        world.do(f"key import new.pem --label {name} --id 0a --allow-duplicate")
    assert alarms(world) == {"stored old": "warning"}


@pytest.fixture
def root(world):
    """The key and the certificate of a root, both stored as `root`."""
    root = Holder("CN=Root")
    Path("root.pem").write_bytes(root.key_pem + as_pem([root.certificate(days=4000)]))
    world.do("key import root.pem --label root --for ca")
    return root


def store_with_root(world, certificate):
    Path("new.pem").write_bytes(as_pem([certificate]))
    return world.do("key cert import new.pem --key root --label other")


@pytest.mark.parametrize("issuer", ["CN=Former", "CN=Root"])
def test_a_cross_certificate_may_have_the_id_of_its_root_and_is_watched(world, root, issuer):
    assert "same id" not in store_with_root(world, root.certificate(Holder(issuer))).err
    assert alarms(world) == {}
    listing = world.do("key cert list")
    assert "same id" not in listing.err
    assert listing.out.count("self-signed") == 1
    world.clock.sleep(timedelta(days=390).total_seconds())
    assert alarms(world) == {"stored other": "warning"}


def test_a_listing_completes_what_an_earlier_release_has_noted(world, root):
    store_with_root(world, root.certificate(Holder("CN=Root")))
    reading = certificate_readings(world.history.memory(CLUSTER).observations)["stored", ""]
    earlier = tuple(replace(known, is_self_signed=None, issuer_identifier="") for known in reading.certificates)
    store_observations(world.history, CLUSTER, [reading_observation(replace(reading, certificates=earlier))])
    assert alarms(world) == {"stored other": "warning"}
    world.do("key cert list")
    assert alarms(world) == {}


def test_the_step_for_a_shared_id_keeps_a_ca_certificate_that_is_not_renewed(world, root):
    store_with_root(world, root.certificate(subject="CN=Renamed", days=5000))
    world.do(re.search(r"hsmctl (key set .*)", world.run("status").out)[1])
    assert alarms(world) == {}
    assert set(world.do("key cert list -o name").out.split()) == {"root", "other"}


def test_a_stored_certificate_is_followed_through_renaming_and_deletion(world):
    store(world, "releases", lasting(5))
    world.do("key rename releases retired")
    assert alarms(world) == {"stored retired": "warning"}
    world.do(f"key delete retired {CONFIRM}")
    assert alarms(world) == {}


@pytest.mark.parametrize("listing", ["key cert list", "key list", "key lint"])
def test_a_listing_notes_what_another_machine_has_stored(world, listing):
    store(world, "releases", lasting(5))
    world.history = type(world.history)()
    assert alarms(world) == {}
    world.run(*listing.split())
    assert alarms(world) == {"stored releases": "warning"}


@pytest.mark.parametrize(("has_storage", "expected"), [(True, {}), (False, {"stored releases": "warning"})])
def test_an_empty_list_clears_only_if_the_library_has_certificate_storage(world, monkeypatch, has_storage, expected):
    store(world, "releases", lasting(5))
    token = world.real["alpha"]
    token.objects.destroy(*token.objects.find({"class": 1}))
    monkeypatch.setattr(token, "stores_certificates", has_storage)
    world.do("key cert list")
    assert alarms(world) == expected


def test_a_host_with_storage_off_leaves_the_certificates_unread(world, monkeypatch):
    monkeypatch.setattr(world.real["alpha"], "stores_certificates", False)
    world.do("key cert list")
    assert "hsmctl key cert list" in world.run("status", "-o", "wide").out


@pytest.mark.parametrize(("verb", "is_ca"), [("cert import", False), ("cert import", True), ("import", True)])
def test_a_certificate_without_a_key_is_renewed_by_a_plain_import(world, verb, is_ca):
    Path("old.pem").write_text(CA.below("other", NOW, KEY, ca=is_ca, days=(-100, 5)).pem)
    world.do(f"key {verb} old.pem --label other")
    (advice,) = re.findall(r"next: hsmctl (key cert import .*)", world.run("status").out)
    assert "--replace" not in advice


def test_the_certificate_of_a_ca_key_is_replaced(world):
    world.do("key generate ec --label ca --for ca")
    world.do("key selfsign ca --subject CN=CA --ca --days 5 --out 5.pem")
    world.do("key cert import 5.pem --key ca")
    world.clock.sleep(timedelta(days=4).total_seconds())
    assert "--replace" in world.run("status").out


def test_a_hold_refuses_a_renewal(world):
    world.do("key generate ec --label releases")
    for days in (5, 400):
        world.do(f"key selfsign releases --subject CN=Releases --days {days} --out {days}.pem")
    world.do("key cert import 5.pem --key releases")
    world.do(f"sync hold set {CLUSTER} --reason audit")
    assert "on hold" in world.do("key cert import 400.pem --key releases --replace", ExitCode.CONFLICT).err


def test_status_watches_the_certificate_that_a_server_has_in_its_file(world):
    world.do("key generate ec --label tls --for tls")
    world.as_cloudhsm()
    world.do("integration apply web --product nginx --server-name a.test --key tls --self-signed")
    path = "/etc/hsmctl/integrations/web/ec.crt"
    world.host.files[path] = replace(world.host.files[path], content=lasting(5))
    world.run("integration", "check")
    assert alarms(world)["integration web on app1"] == "warning"


def test_a_dismissed_certificate_stays_dismissed(world):
    store(world, "releases", lasting(5))
    assert "if nothing uses it, instead run hsmctl sync dismiss" in world.run("status").out
    world.do("sync dismiss releases --reason unused")
    world.do("key cert list")
    assert alarms(world) == {}


def test_a_certificate_that_is_not_due_cannot_be_dismissed(world):
    store(world, "releases", lasting(400))
    world.do("sync dismiss releases --reason unused", ExitCode.CONFLICT)


def test_a_missing_key_and_a_certificate_of_one_label_are_dismissed_separately(world):
    store(world, "releases", lasting(5))
    report(world.history, CLUSTER, missing("releases"))
    world.do("sync dismiss releases --reason 'deleted on purpose'")
    assert alarms(world) == {"stored releases": "warning"}
    (advice,) = (row["suggestion"] for row in cluster_row(world)["findings"] if row["about"] == "stored releases")
    world.do(re.search(r"sync dismiss \S+ --reason \S+", advice)[0])
    assert alarms(world) == {}


def test_the_certificate_of_an_integration_is_listed_until_it_is_removed(world):
    world.clients.certificates["app1"] = lasting(365)
    world.do("key generate ec --label web")
    world.as_cloudhsm()
    world.do("integration apply web --server-name a.test --key web --self-signed --product nginx")
    assert alarms(world) == {}
    world.clock.sleep(timedelta(days=70).total_seconds())
    assert alarms(world) == {"integration web on app1": "warning"}
    world.do("integration remove web --confirm p1-web")
    assert alarms(world) == {}


def test_lists_mark_an_expired_trust_anchor_and_integration(world):
    world.do("key generate ec --label web")
    world.as_cloudhsm()
    world.do("integration apply web --server-name a.test --key web --self-signed --product nginx")
    lists = ("mtls status", "integration list", "integration show web")
    for line in lists:
        assert "× expired" not in world.run(*line.split()).out
    world.clock.sleep(timedelta(days=4000).total_seconds())
    for line in lists:
        assert "× expired" in world.run(*line.split()).out


def test_status_names_the_kinds_that_were_never_read_until_each_was(world):
    assert cluster_row(world)["unread_certificates"].keys() == {"anchor", "client", "stored", "integration"}
    assert "some certificates" in world.run("status").out
    for line in ("mtls status", "client check", "key cert list", "integration list"):
        assert line in world.run("status", "-o", "wide").out
        world.run(*line.split())
    assert cluster_row(world)["unread_certificates"] == {}
    assert "certificates" not in world.run("status").out


def test_without_a_trust_anchor_no_client_certificate_is_missed(world):
    world.consoles.cluster.anchors.clear()
    world.run("status", "--host")
    assert cluster_row(world)["unread_certificates"].keys() == {"stored", "integration"}


def test_the_metrics_have_each_certificate_and_the_kinds_that_were_never_read(world):
    world.run("client", "check")
    world.run("metrics", "write", "hsmctl.prom")
    metrics = Path("hsmctl.prom").read_text()
    (end,) = re.findall(r'^hsmctl_certificate_end_time_seconds.*about="client app1".* (\S+)$', metrics, re.M)
    assert float(end) == (NOW + timedelta(days=3)).timestamp()
    assert re.search(r'^hsmctl_certificates_unread.*kind="stored"', metrics, re.M)
