"""The procedures of the manual that no test follows on a live lab run on a `World`, and print what their pages show."""

import json
import re
import time
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PublicFormat,
    load_pem_private_key,
    pkcs12,
)
from support.access.approval_files import private_key, write_bundle, write_key
from support.answers import situations
from support.aws.memory_secrets import refusal
from support.changes import scenes
from support.changes.ordinary_world import ordinary, with_kms
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import Shape
from support.host.memory_clients import ADMIN_PASSWORD, Stored
from support.integration.service_world import MemoryServiceHost
from support.key.clones import CLONE, Clones, key
from support.key.key_token import HeldTokens
from support.manual_in_memory import Reader
from support.recovery.drill_world import DrillWorld
from support.shown_output import compares_output
from support.state.team_world import TeamWorld
from support.status.searched_logs import SearchedLogs
from support.world import CLUSTER, HSMS, World, aes

from hsmctl.aws.errors import aws_errors
from hsmctl.base.errors import Unreachable
from hsmctl.cluster.rules.audit_log import LOGIN, TOMBSTONE
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.skipped_hosts import HostDown
from hsmctl.integration.io.shell_host import ServiceHosts

pytestmark = pytest.mark.extended

EXAMPLE_OPERATION = "01MB3H1VRAK7K1AQT8TS74818J"


@pytest.fixture
def reader(tmp_path):
    return Reader(ordinary(tmp_path), tmp_path)


@pytest.fixture(scope="module")
def softhsm(tmp_path_factory):
    """A SoftHSM token, for the procedures that need real cryptography."""
    tokens = HeldTokens(tmp_path_factory.mktemp("tokens"), ("orders",))
    with tokens.stack:
        yield tokens["orders"]


def reader_with_token(world, folder, token):
    """Return a reader whose cluster keeps its keys in this token."""
    token.set_deadline(time.monotonic() + 600)
    world.tokens = SimpleNamespace(open=lambda *_: nullcontext(token))
    return Reader(world, folder)


def shaped_reader(shape, folder):
    """Return a reader whose cluster has this shape, and a network."""
    reader = Reader(ShapedWorld(shape, folder), folder)
    reader.replacements["eu-central-1"] = reader.world.cluster.region
    return reader


def rsa_key():
    return load_pem_private_key(private_key(), None, unsafe_skip_rsa_key_validation=True)


def add_crypto_user(cluster, name, failures=0):
    cluster.each(lambda users: users.update({name: Stored("crypto-user", ADMIN_PASSWORD, failures)}))


def remove_key(world, label):
    """Take a key of a `ShapedWorld` from every HSM."""
    world.contents.keys = tuple(listed for listed in world.contents.keys if listed.label != label)
    world.tokens.held[CLUSTER][:] = [
        held for held in world.tokens.held[CLUSTER] if held.identity.label != label.encode()
    ]
    for hsm_id in world.contents.hsms:
        situations.change_count(world, hsm_id, -1)


def interrupt_adding_an_hsm(reader):
    plane = reader.world.plane
    create_hsm = plane.create_hsm

    def lose_the_answer(*arguments):
        plane.create_hsm = create_hsm
        create_hsm(*arguments)
        raise Unreachable("cloudhsm:CreateHsm", "no answer")

    scenes.hosts_follow(reader.world)
    plane.create_hsm = lose_the_answer
    printed = reader.type("hsmctl hsm add --update-clients", 3)
    reader.replacements[EXAMPLE_OPERATION] = re.search(r"operation (\w{26})", printed)[1]


@compares_output("changes", "Preview and confirm")
def test_preview_a_change(tmp_path):
    reader = shaped_reader(situations.BESIDE_COUNTED_USER, tmp_path)
    reader.replacements["hsm-a2b3c4d5e6f"] = situations.SECOND
    reader.follow()


@compares_output("changes", "Resume an interrupted change")
def test_resume_a_change(reader):
    interrupt_adding_an_hsm(reader)
    reader.follow()


@compares_output("changes", "Abandon a change")
def test_abandon_a_change(reader):
    interrupt_adding_an_hsm(reader)
    reader.follow()


@compares_output("team", "Set up", "Verify the shared journal")
def test_share_the_state(tmp_path):
    reader = Reader(TeamWorld(), tmp_path)
    reader.follow(until="journal verify")
    reader.type("hsmctl cluster tag orders owner=payments")
    reader.follow()


@compares_output("client-hosts", "Watch a host without logging in")
def test_watch_a_host(tmp_path):
    reader = shaped_reader(Shape(hosts_without_login=("batch",)), tmp_path)
    reader.replacements["i-0f9e8d7c6b5a40312"] = reader.world.context.clients[-1].source
    reader.type("hsmctl config unset clients.batch")
    reader.follow()


@compares_output("client-hosts", "If a host is down")
def test_choose_a_host(reader):
    reader.world.consoles.cluster.down["app1"] = HostDown("app1", "timed out")
    reader.follow()


@compares_output("client-hosts", "Remove a client host")
def test_remove_a_host(reader):
    reader.follow()


@compares_output("client-hosts", "Session Manager", "The local machine")
def test_say_how_hosts_are_reached(reader):
    reader.follow()


@compares_output("client-hosts", "Without the interactive mode")
def test_work_without_the_interactive_mode(reader):
    reader.world.consoles.cluster.has_interactive_mode = False
    reader.world.consoles.cluster.has_terminal = False
    reader.follow()


@compares_output("clusters", "Keep clients up to date")
@compares_output("several-clusters", "Give each cluster its own password")
def test_settings_for_clusters(reader):
    reader.follow()


@compares_output("clusters", "If an AZ has no CloudHSM")
def test_add_an_hsm_after_an_az_has_refused(reader):
    plane = reader.world.plane
    create_hsm = plane.create_hsm

    def refuse_third_zone(cluster_id, zone, address=None):
        if zone == "eu-central-1c":
            with aws_errors("cloudhsm:CreateHsm"):
                raise refusal("CloudHsmInvalidRequestException")
        return create_hsm(cluster_id, zone, address)

    plane.held[CLUSTER] = replace(plane.held[CLUSTER], hsms=plane.held[CLUSTER].hsms[:2])
    scenes.hosts_follow(reader.world)
    plane.create_hsm = refuse_third_zone
    reader.type("hsmctl hsm add --update-clients", 5)
    reader.follow()


@compares_output("clusters", "State a cluster's size")
def test_state_that_one_hsm_is_enough(tmp_path):
    shaped_reader(Shape(name="dev", hsms_by_zone=(1,)), tmp_path).follow()


@compares_output("clusters", "Park a cluster")
def test_park_a_cluster(tmp_path):
    reader = Reader(ordinary(tmp_path), tmp_path, "dev")
    scenes.hosts_follow(reader.world)
    scenes.backup_of_deletion(reader.world)
    reader.follow()


@compares_output("configuration", "Change a setting")
def test_change_a_setting(reader):
    reader.follow()


@compares_output("connect", "Let hsmctl read a password")
def test_allow_reading_a_password(reader):
    reader.follow()


@compares_output("passwords", "Do without a user's password")
def test_do_without_a_password(tmp_path):
    shaped_reader(situations.BESIDE_COUNTED_USER, tmp_path).follow()


@compares_output("hardening", "Approve a change")
def test_approve_a_change(reader):
    write_key(reader.folder / "alice.pem")
    write_bundle(reader.folder / "create-bob.json")
    reader.follow()


@compares_output("keys", "Rotate, change and delete", "Share")
def test_rotate_and_share_a_key(reader):
    add_crypto_user(reader.world.consoles.cluster, "billing")
    reader.type("hsmctl key generate EC --label web-1 --for tls")
    reader.follow(until="key delete")
    scenes.eight_days(reader.world)
    reader.follow()


@compares_output("kms", "Create a key store", "Repair a key store")
def test_create_and_repair_a_key_store(tmp_path):
    reader = Reader(with_kms(tmp_path), tmp_path)
    reader.type("hsmctl config set customer_ca ca.pem")
    reader.follow(until="store show")
    reader.type("hsmctl kms store disconnect --allow-outage test")
    scenes.kms_locked_out(reader.world)
    reader.type("hsmctl kms store connect", 5)
    reader.follow()


@compares_output("monitoring", "CloudWatch")
@compares_output("prometheus", "As a service", "Alerts")
def test_write_the_files_for_monitoring(reader):
    for folder in ("etc/systemd/system", "etc/prometheus"):
        (reader.folder / folder).mkdir(parents=True)
    for word in ("--out", "to", "Wrote"):
        reader.replacements[f"{word} /etc/"] = f"{word} etc/"
    reader.follow()


@compares_output("monitoring", "See who changed what")
def test_see_who_deleted_a_key(tmp_path):
    reader = Reader(World(), tmp_path)
    reader.world.consoles.cluster.keys = (key(0x1C0686, "db-kek"),)
    reader.world.estate.keys = dict.fromkeys(HSMS, (1.0,))
    reader.type("hsmctl sync check")
    logs = SearchedLogs(reader.world)
    logs.write(LOGIN, 20, on=HSMS, user="billing")
    logs.write(TOMBSTONE, 0, on=HSMS, handle=0x1C0686)
    reader.follow()


@compares_output("posture", "Report")
def test_sign_a_report(tmp_path):
    reader = shaped_reader(Shape(), tmp_path)
    write_key(tmp_path / "auditor.pem")
    public_key = rsa_key().public_key()
    reader.write("signer.pem", public_key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    reader.follow()


@compares_output("posture", "Waivers")
def test_waive_a_finding(tmp_path):
    reader = shaped_reader(Shape(name="dev"), tmp_path)
    reader.follow()


@compares_output("recovery", "Manifests", "Restore tests")
def test_sign_a_manifest_and_test_a_restore(tmp_path):
    reader = Reader(DrillWorld(tmp_path), tmp_path)
    write_key(tmp_path / "manifests.pem")
    reader.follow()


@compares_output("recovery", "Failover report", "Simulate a failure", "Capacity")
def test_prepare_for_a_failure(tmp_path):
    shaped_reader(Shape(), tmp_path).follow()


@compares_output("sync", "If a key was deleted on purpose")
def test_dismiss_a_deleted_key(tmp_path):
    reader = shaped_reader(Shape(), tmp_path)
    reader.replacements["old-kek"] = "db-kek"
    situations.miss_key(reader.world)
    reader.type("hsmctl sync check", 1)
    remove_key(reader.world, "db-kek")
    situations.change_count(reader.world, situations.SECOND, 1)
    reader.type("hsmctl sync check", 6)
    reader.follow()


@compares_output("sync", "If attributes or sharing differ")
def test_repair_attributes_and_sharing(tmp_path):
    reader = Reader(World(), tmp_path)
    cluster = reader.world.consoles.cluster
    add_crypto_user(cluster, "billing")
    cluster.keys = (key(0x1C0686, "db-kek", differing=("wrap",)),)
    reader.follow(until="--share")
    cluster.keys = (replace(cluster.keys[0], shared={"billing": "inconsistent"}),)
    reader.follow()


@compares_output("sync", "Notice a key that is gone from all HSMs")
def test_compare_with_a_baseline(tmp_path):
    reader = shaped_reader(Shape(), tmp_path)
    reader.follow(until=" --baseline")
    remove_key(reader.world, "db-kek")
    reader.follow()


@compares_output("sync", "Keep a clone up to date")
def test_copy_a_key_to_a_clone(tmp_path):
    world = World()
    clones = Clones(world, tmp_path)
    clones.cluster.each(lambda users: users.pop("alice"))
    clones.cluster.keys = (key(0x1C0686, "invoices"),)
    world.tokens.held = {CLUSTER: [aes("invoices")], CLONE: []}
    reader = Reader(world, tmp_path)
    reader.replacements["restored"] = CLONE
    reader.follow()


@compares_output("users", "Whose keys a result covers")
def test_a_listing_says_whose_keys_it_covers(tmp_path):
    reader = shaped_reader(situations.BESIDE_COUNTED_USER, tmp_path)
    reader.world.tokens.hidden = 1
    reader.follow()


@compares_output("users", "Unlock a user")
def test_unlock_a_user(reader):
    add_crypto_user(reader.world.consoles.cluster, "billing", failures=5)
    stored = json.dumps({"username": "billing", "password": ADMIN_PASSWORD})
    reader.world.stored.secrets["hsm/billing"] = {"AWSCURRENT": stored}
    reader.follow()


@compares_output("keys", "Import")
def test_import_a_key(tmp_path, softhsm):
    reader = reader_with_token(ordinary(tmp_path), tmp_path, softhsm)
    reader.write("site.pfx", pkcs12.serialize_key_and_certificates(None, rsa_key(), None, None, NoEncryption()))
    reader.follow()


@compares_output("kms", "Import a key")
def test_import_a_key_into_kms(tmp_path, softhsm):
    reader_with_token(with_kms(tmp_path), tmp_path, softhsm).follow()


@compares_output("integrations", "Integrations", "Existing sites", "Oracle TDE")
def test_set_up_servers(tmp_path, softhsm):
    reader = reader_with_token(ordinary(tmp_path), tmp_path, softhsm)
    reader.world.more_outside = {ServiceHosts: MemoryServiceHost()}
    reader.world.clients.components += ("openssl-provider",)
    reader.type("hsmctl key generate EC --label ca --for ca")
    reader.type("hsmctl key selfsign ca --subject CN=CA --ca --days 3650 --out ca.crt")
    reader.type("hsmctl key cert import ca.crt --key ca")
    # cloudhsm-cli in memory does not see the token, so the servers' keys exist beforehand, and are reported by hand.
    for label, key_id in (("web-ec", "01"), ("shop-ec", "02")):
        reader.type(f"hsmctl key generate EC --label {label} --for tls --id {key_id}")
        attributes = {"class": "private-key", "id": f"0x{key_id}", "label": label}
        report = ReportedKey(reference=f"0x{key_id}", coverage="full", attributes=attributes)
        reader.world.consoles.cluster.other_keys += (report,)
    reader.replacements["db1"] = "app1"
    reader.follow()
