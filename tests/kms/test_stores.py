"""Key stores from preflight to deletion, every documented failure with its repair, and lost requests."""

import json
from dataclasses import replace

import pytest
from support.initialization import certificates
from support.kms.kms_world import KNOWN_PASSWORD
from support.world import CLUSTER, HSMS, NOW

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import Certificates
from hsmctl.aws.iam_policy import PolicyRole, PolicyScope, policy
from hsmctl.aws.key_store import KEY_STORE_ERRORS
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.host.approval import AdminAccess
from hsmctl.kms.rules.store import KmsPassword
from hsmctl.kms.stores import KeyStores

CLONE = "cluster-b3c4d5e6f7g"
INTERNET = {"Associations": [{"Main": True}], "Routes": [{"GatewayId": "igw-1"}]}


def last_subnet(world, *free):
    *others, last = world.placement.known
    world.placement.known = (*others, *(replace(last, free=each) for each in free))


def clone(world, **changes):
    subnets = dict(list(world.cluster.subnets.items())[:2])
    world.put(replace(world.cluster, cluster_id=CLONE, subnets=subnets, **changes))
    return f"--to-cluster {CLONE}"


def test_a_key_store_from_creation_to_deletion_with_a_password_that_only_kms_gets(world):
    assert {row["result"] for row in world.data("kms store preflight")["requirements"]} == {"met"}
    made = world.run("-vv kms store create orders -o name")
    store_id = world.store["CustomKeyStoreId"]
    assert made.out == f"{store_id}\n"
    world.run("kms store connect orders")
    assert world.data(f"kms store show {store_id}")["store"]["state"] == "connected"
    assert world.tried[0] not in made.err + str(list(world.journal.records()))
    assert "kms store disconnect orders" in world.run("kms store delete orders", 5).err
    world.run("kms store disconnect")
    world.run("kms store delete orders", 2)
    world.run(f"kms store delete orders --confirm {store_id[-6:]}")
    assert world.data("kms store list") == []
    allowed = {action for statement in policy(PolicyRole.KMS, PolicyScope()) for action in statement.actions}
    assert {f"kms:{name}" for name, _ in world.requests} - allowed == {"kms:DeleteCustomKeyStore"}


BROKEN = {
    "it has 1 HSM in 1 AZ": lambda world: world.put(replace(world.cluster, hsms=world.cluster.hsms[:1])),
    "eu-south-2 has none": lambda world: world.put(replace(world.cluster, region="eu-south-2")),
    "subnet-c was deleted": last_subnet,
    "subnet-c is full": lambda world: last_subnet(world, 0),
    "route to an internet gateway": lambda world: world.routes.append(INTERNET),
    "no outbound rule": lambda world: world.group.update(IpPermissionsEgress=[]),
    "its role is admin": lambda world: world.change_user(role="admin"),
    "it has MFA": lambda world: world.change_user(mfa=True),
    "did not issue": lambda world: world.context.customer_ca.write_text(certificates.root("other", NOW).pem),
    "at most 5000": lambda world: (ca := world.context.customer_ca).write_text(ca.read_text() * 12),
}


@pytest.mark.parametrize("why", BROKEN)
def test_preflight_names_the_one_broken_rule_and_create_changes_nothing(why, world):
    BROKEN[why](world)
    (broken,) = [row for row in world.data("kms store preflight", 1)["requirements"] if row["result"] != "met"]
    assert why in broken["why"]
    assert why in world.run("kms store create orders", 5).err
    assert not world.journal.written


def test_a_clone_of_a_cluster_with_a_key_store_cannot_have_one(world):
    clone(world.connected())
    assert f"orders uses {CLUSTER}" in world.run(f"kms store create other --cluster {CLONE} --allow-failure x", 5).err


def test_another_clusters_password_for_the_user_of_kms_gets_a_warning(world, tmp_path):
    file = tmp_path / "shared-password"
    world.context = replace(world.context, passwords={"kmsuser": Source(SourceKind.FILE, (str(file),))})
    clone(world, hsms=())
    create = f"kms store create orders --cluster {CLUSTER} --dry-run"
    assert "same password" not in world.run(create).out
    file.write_text(KNOWN_PASSWORD)
    file.chmod(0o600)
    assert f"same password as on {CLONE}" in world.run(create).out


def test_a_private_key_in_the_file_of_the_ca_is_not_sent(world):
    ca = world.context.customer_ca
    ca.write_text(ca.read_text() + "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n")
    world.run("kms store create orders")
    assert "c2VjcmV0" not in str([world.requests, *world.journal.records()])


def test_without_a_client_host_the_user_is_unknown_and_its_password_can_be_typed(world):
    world.change_user(password=KNOWN_PASSWORD)
    world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer", Command("net probe", cluster=SAME_CLUSTER))
    assert "? cannot check that" in world.run("kms store preflight", 6).out
    assert "--ask-password" in world.run("kms store create orders", 5).err
    world.run("kms store create orders --ask-password")
    assert "could not check whether kmsuser is on every HSM" in world.run("kms store connect").err
    assert world.tried == [KNOWN_PASSWORD]


def test_without_a_terminal_the_user_is_created_by_hand(world):
    world.consoles.cluster.has_terminal = False
    world.consoles.cluster.has_interactive_mode = False
    refusal = world.run("kms store create orders", 5).err
    assert "`user create --username kmsuser --role crypto-user`; then add --ask-password" in refusal
    world.change_user(password=KNOWN_PASSWORD)
    world.run("kms store create orders --ask-password")


def test_without_an_interactive_mode_an_approved_user_is_created_by_hand(world):
    world.consoles.cluster.has_interactive_mode = False
    world.consoles.cluster.values["user"] = 2
    refusal = world.run("kms store create orders", 5).err
    assert "--approval TOKEN_FILE`" in refusal
    assert "--bundle" not in refusal


def test_no_commands_are_printed_for_kmsuser_while_an_hsm_is_not_connected(world):
    world.consoles.cluster.values["user"] = 2
    world.consoles.cluster.has_interactive_mode = False
    world.consoles.cluster.connected = {world.cluster.hsms[0].hsm_id}
    refusal = world.run("kms store create orders", 5).err
    assert "needs the interactive mode" in refusal
    assert "user create --username kmsuser" not in refusal


def passing(code):
    return lambda world: setattr(world, "failure", code), code, lambda world: setattr(world, "failure", "")


FAILURES = {
    "CLUSTER_NOT_FOUND": (lambda world: world.plane.held.clear(), "--from-backup", clone),
    "SUBNET_NOT_FOUND": (last_subnet, "--from-backup backup-", clone),
    "INSUFFICIENT_CLOUDHSM_HSMS": (
        lambda world: world.put(replace(world.cluster, hsms=())),
        f"hsmctl hsm add {CLUSTER}",
        lambda world: world.put(replace(world.cluster, hsms=world.cluster.hsms[:1])),
    ),
    "INSUFFICIENT_FREE_ADDRESSES_IN_SUBNET": (
        lambda world: last_subnet(world, 0),
        "subnet-c is full",
        lambda world: last_subnet(world, 1),
    ),
    **{code: passing(code) for code in ("INTERNAL_ERROR", "NETWORK_ERRORS", "USER_LOGGED_IN")},
    "INVALID_CREDENTIALS": (lambda world: world.change_user(password="changed by hand"), "", None),
    "USER_LOCKED_OUT": (lambda world: world.change_user(failures=5), "", None),
    "USER_NOT_FOUND": (lambda world: world.consoles.cluster.users[HSMS[1]].pop("kmsuser"), "", None),
}
"""By code: its cause, what `repair` says until the operator has acted, and what the operator does."""


def failed(world, code):
    world.run("kms store create orders")
    FAILURES[code][0](world)
    assert f"KMS cannot connect orders: {code}" in world.run("kms store connect --allow-failure test", 5).err


@pytest.mark.parametrize("code", KEY_STORE_ERRORS)
def test_each_failure_is_explained_and_repaired(code, world):
    failed(world, code)
    (row,) = world.data("kms store list", 1)
    assert (row["error"], row["cause"]) == (code, KEY_STORE_ERRORS[code].means)
    assert "hsmctl kms store repair orders" in world.run("kms store show", 1).out
    _, says, by_hand = FAILURES[code]
    if by_hand:
        assert says in world.run("kms store repair", 5).err
    world.run(f"kms store repair {(by_hand and by_hand(world)) or ''}")
    assert world.store["ConnectionState"] == "CONNECTED"


def test_a_refused_password_is_not_tried_again_even_after_disconnecting(world):
    failed(world, "INVALID_CREDENTIALS")
    world.run("kms store connect", 5)
    world.run("kms store disconnect")
    assert "five failed attempts" in world.run("kms store connect", 5).err
    world.run("kms store repair")
    assert len(world.tried) == len(set(world.tried)) == 2


@pytest.mark.parametrize("lost", ["lost_requests", "lost_answers"])
@pytest.mark.parametrize("verb", ["Disconnect", "Update", "Connect"])
def test_an_interrupted_repair_is_resumed_without_a_wrong_password(verb, lost, world):
    failed(world, "USER_LOCKED_OUT")
    getattr(world, lost).add(f"{verb}CustomKeyStore")
    world.run("kms store repair", 3)
    world.resume()
    assert (world.store["ConnectionState"], len(world.tried)) == ("CONNECTED", 1)


@pytest.mark.parametrize("lost", ["lost_requests", "lost_answers"])
def test_an_interrupted_creation_is_resumed(lost, world):
    getattr(world, lost).add("CreateCustomKeyStore")
    world.run("kms store create orders", 3)
    world.resume()
    assert world.data("kms store connect")["found"]["state"] == "connected"


@pytest.mark.parametrize("same", [True, False])
def test_the_password_of_kmsuser_is_known_only_to_the_operation_that_set_it(same, world):
    connection = world.hsmctl()  # the UI has one for all its operations
    access = AdminAccess(cluster_id=CLUSTER)
    setting, creation = connection.use(KeyStores).create("orders", world.cluster, access, KmsPassword.NEW, "").steps
    first = playbook_of(connection, "kms")
    list(first.action(setting).run({}))
    second = first if same else playbook_of(connection, "kms")
    said = list(second.action(creation).run({}))
    assert any("setting another one" in line for line in said) is not same


def test_a_resumed_repair_leaves_the_user_alone_if_somebody_has_connected_the_key_store(world):
    failed(world, "USER_LOCKED_OUT")
    world.lost_answers.add("UpdateCustomKeyStore")
    world.run("kms store repair", 3)
    world.client.connect_custom_key_store(CustomKeyStoreId=world.store["CustomKeyStoreId"])
    last = world.hsmctl().operations.all()[-1]
    assert "KMS uses it" in world.run(f"operation resume {last.operation_id}", 5).err


def test_what_enabled_keys_need_is_not_taken_away(world):
    world.connected().run("kms key create --alias invoices")
    for line in ("disconnect", "repair --new-password", "delete orders"):
        assert "alias/invoices" in world.run(f"kms store {line}", 5).err
    assert "orders is connected" in world.run("kms store repair", 5).err
    removal = f"hsm remove {HSMS[0]} {HSMS[1]} --allow-outage x --allow-single-az x"
    assert "a KMS key store depends on these HSMs" in world.run(removal, 5).err
    world.denied.add("DescribeKey")
    assert "cannot check" in world.run("kms store disconnect", 5).err
    world.run("kms store disconnect --allow-outage planned")


def test_a_wrong_password_of_the_admin_does_not_begin_an_outage(world):
    for users in world.connected().consoles.cluster.users.values():
        users["admin"] = replace(users["admin"], password="another one")
    world.run("kms store repair --new-password", 4)
    assert world.store["ConnectionState"] == "CONNECTED"


def test_a_key_store_moves_only_to_a_clone_whose_backup_has_its_keys(world):
    world.connected().run("kms key create --alias invoices")
    repair = "kms store repair --allow-outage x"
    assert "is not a clone of" in world.run(f"{repair} {clone(world, certificates=Certificates(cluster='x'))}", 5).err
    older = clone(world, source_backup_id=world.plane.backups(CLUSTER)[0].backup_id)
    assert "--allow-old-backup" in world.run(f"{repair} {older}", 5).err
    world.run(f"{repair} {older} --allow-old-backup x")
    assert world.store["CloudHsmClusterId"] == CLONE


def test_a_key_store_of_an_older_lab_opens(world):
    old = {"CustomKeyStoreId": "cks-1", "CustomKeyStoreName": "old", "CloudHsmClusterId": CLUSTER}
    old |= {"TrustAnchorCertificate": "", "ConnectionState": "DISCONNECTED"}
    (world.folder / "kms.json").write_text(json.dumps([old]))
    world.start_kms()
    assert world.data("kms store repair old")["found"]["state"] == "connected"


def test_a_new_password_replaces_the_stored_one_which_a_clone_may_need(world):
    stored = world.folder / "kmsuser"
    world.context = replace(world.context, passwords={"kmsuser": Source(SourceKind.FILE, (str(stored),))})
    world.connected()
    old = stored.read_text()
    clone(world, hsms=())
    assert f"config set cluster.{CLONE}.passwords.kmsuser" in world.run("kms store repair --new-password", 5).err
    assert stored.read_text() == old
    own_place = ClusterEntry(passwords={"kmsuser": Source(SourceKind.FILE, (str(world.folder / "of-clone"),))})
    world.context = replace(world.context, cluster={CLONE: own_place}, clients=(ClientEntry(name="app1"),))
    world.run("kms store repair --new-password")
    assert stored.read_text() != old
    assert stored.read_text().strip() in world.tried
    assert [copy.read_text() for copy in world.folder.glob("kmsuser.*")] == [old]


def test_a_key_store_of_a_deleted_cluster_is_not_told_to_connect(world):
    world.run("kms store create orders")
    assert "kms store connect" in world.run("kms store show orders").out
    world.plane.held.clear()
    assert "kms store connect" not in world.run("kms store show orders", 1).out
