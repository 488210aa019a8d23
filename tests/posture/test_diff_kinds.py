"""`posture diff` reports what has changed in AWS, not in the context, and names only who could have done it."""

import json
from dataclasses import replace
from fnmatch import fnmatchcase

import pytest
from support.changes.ordinary_world import ordinary
from support.changes.scenes import BACKUP, second_backup
from support.command_run import hsmctl
from support.net.connectivity import row, scenario
from support.net.network_world import SnapshotNetwork, cluster_of
from support.status.timeline_world import ALICE, event, logged
from support.world import CLUSTER, HSMS, World, lab_context

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Denied, NotFound
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.net.rules.aws_query import NetworkKind
from hsmctl.posture.rules.identity import IamCondition, PolicyStatement
from hsmctl.posture.rules.snapshot_kinds import KINDS, KindScope, ObjectKind

SECRET = "arn:aws:secretsmanager:eu-central-1:111122223333:secret:"
READS_ONE = PolicyStatement(allows=True, actions=("secretsmanager:GetSecretValue",), resources=(f"{SECRET}app",))
READS_ALL = replace(READS_ONE, resources=("*",))
READS_PARAMETER = PolicyStatement(
    allows=True, actions=("ssm:GetParameter",), resources=("arn:aws:ssm:*:*:parameter/a",)
)
TAGGED = (IamCondition("StringEquals", "aws:ResourceTag/team", ("pay",)),)
OPEN_RULE = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}
DENY_ALL = {"RuleNumber": 7, "Protocol": "-1", "RuleAction": "deny", "Egress": False, "CidrBlock": "0.0.0.0/0"}


class Audit:
    def __init__(self, world, folder):
        self.world = world
        self.folder = folder
        self.context = getattr(world, "context", lab_context())

    def run(self, *words):
        return hsmctl(self.world, *words, folder=self.folder, context=self.context)

    def take_baseline(self):
        snapshot = self.run("posture", "snapshot", "--baseline", "-o", "json").document["data"]
        self.world.clock.sleep(600)
        return snapshot

    def make_baseline_old(self):
        """Remove what 0.6.0 did not record."""
        (path,) = (self.folder / "posture").iterdir()
        document = json.loads(path.read_text())
        data = document["data"]
        del data["version"]
        del data["ready_backups"]
        data["objects"] = [item for item in data["objects"] if KINDS[item["kind"]].since_version == 1]
        for item in data["objects"]:
            item["values"].pop("secretsmanager:GetSecretValue on", None)
            item["values"].pop("restrictions", None)
        path.write_text(json.dumps(document))

    def diff(self):
        return self.run("posture", "diff", "-o", "json").document["data"]

    def changes(self):
        return [f"{change['word']} {change['kind']}" for change in self.diff()["changes"]]

    def authors(self):
        return [change["who"] for change in self.diff()["changes"]]

    def change_cluster(self, cluster_id=CLUSTER, **values):
        self.world.plane.held[cluster_id] = replace(self.world.plane.held[CLUSTER], cluster_id=cluster_id, **values)

    def call(self, name, *resources, **values):
        self.world.trail.events.append(event(name, *resources, minutes=15, **values))

    def log(self, opcode, user, actor):
        entries = self.world.audit.logs.setdefault(HSMS[0], [])
        entries.append(replace(logged(len(entries), opcode, seconds=900, user=user), actor=actor))

    def fail_to_read_log_group(self, error):
        def fail(_):
            raise error

        self.world.account.audit_log = fail


class NetworkAudit(Audit):
    """A client with its own group, subnet and ACL."""

    def __init__(self, folder):
        super().__init__(World(), folder)
        self.document = scenario("peering")
        self.world.network = SnapshotNetwork(self.document["snapshot"])
        cluster = cluster_of(self.document)
        self.world.plane.held[CLUSTER] = replace(cluster, subnets={hsm.zone: hsm.subnet_id for hsm in cluster.hsms})
        self.hsm = row(self.document, "NetworkInterfaces", cluster.hsms[0].eni_id)
        interfaces = self.document["snapshot"]["NetworkInterfaces"]
        self.client = next(interface for interface in interfaces if interface["Groups"] != self.hsm["Groups"])
        self.register_client(True)

    def register_client(self, is_registered):
        client = ClientEntry(name="app1", source=self.client["NetworkInterfaceId"] if is_registered else "")
        self.context = replace(self.context, clients=(client,))

    def group_of(self, interface):
        return row(self.document, "SecurityGroups", interface["Groups"][0]["GroupId"])

    def acl_of(self, interface):
        acls = self.document["snapshot"]["NetworkAcls"]
        return next(acl for acl in acls if interface["SubnetId"] in str(acl["Associations"]))


@pytest.fixture
def audit(tmp_path):
    audit = Audit(ordinary(tmp_path), tmp_path)
    audit.world.account.policies["role/app"] = (READS_ONE,)
    audit.take_baseline()
    return audit


@pytest.fixture
def network(tmp_path):
    audit = NetworkAudit(tmp_path)
    audit.take_baseline()
    return audit


def test_every_kind_scope_and_value_is_declared(audit, network):
    assert set(KINDS) == set(ObjectKind)
    for item in (*audit.take_baseline()["objects"], *network.take_baseline()["objects"]):
        declaration = KINDS[item["kind"]]
        assert (item["scope"] != CLUSTER) == (declaration.scope is KindScope.ACCOUNT)
        for name in item["values"]:
            assert any(fnmatchcase(name, pattern.partition("=")[0]) for pattern in declaration.values), name


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ((READS_ONE,), (READS_ALL,)),
        ((READS_PARAMETER,), (replace(READS_PARAMETER, resources=("*",)),)),
        ((READS_PARAMETER,), (READS_PARAMETER, replace(READS_ALL, actions=("ssm:GetParametersByPath",)))),
        ((replace(READS_ALL, not_resources=(f"{SECRET}admin",)),), (READS_ALL,)),
        ((READS_ALL, replace(READS_ONE, allows=False)), (READS_ALL,)),
        ((replace(READS_ALL, conditions=TAGGED),), (READS_ALL,)),
        ((replace(READS_ALL, conditions=TAGGED),), (replace(READS_ALL, conditions=TAGGED), READS_ALL)),
    ],
)
def test_a_widened_permission_is_a_change(audit, before, after):
    audit.world.account.policies["role/app"] = before
    audit.take_baseline()
    audit.world.account.policies["role/app"] = after
    assert audit.changes() == ["changed IAM principal"]


def test_a_permission_for_another_service_is_no_change(audit):
    wider = replace(READS_ONE, actions=(*READS_ONE.actions, "s3:*"), resources=("arn:aws:s3:::b", f"{SECRET}app"))
    audit.world.account.policies["role/app"] = (wider,)
    assert audit.changes() == []


def test_a_shorter_log_retention_is_a_change(audit):
    audit.world.account.kept_days = 1
    assert audit.changes() == ["changed audit log"]


@pytest.mark.parametrize(("error", "changes"), [(NotFound("no group"), ["removed audit log"]), (Denied("logs"), [])])
def test_a_deleted_log_group_is_told_from_an_unread_one(audit, error, changes):
    audit.fail_to_read_log_group(error)
    assert audit.changes() == changes


@pytest.mark.parametrize("end", ["hsm", "client"])
def test_a_blocking_acl_is_a_change(network, end):
    acl = network.acl_of(getattr(network, end))
    acl["Entries"] = [*acl["Entries"], DENY_ALL]
    assert [change["says"] for change in network.diff()["changes"]] == ["inbound rule 7: none → deny 0-65535 0.0.0.0/0"]


def test_another_acl_on_a_subnet_is_a_change(network):
    network.acl_of(network.hsm)["NetworkAclId"] = "acl-other"
    assert set(network.changes()) == {"changed subnet"}


def let_aws_replace(network, old_state, new_state):
    old, *others = network.world.plane.held[CLUSTER].hsms
    successor = replace(old, hsm_id="hsm-successor", state=new_state)
    network.change_cluster(hsms=(successor, replace(old, state=old_state), *others))
    return old.hsm_id


def test_a_replacement_by_aws_is_named_but_is_no_change(network):
    old_id = let_aws_replace(network, HsmState.DELETE_IN_PROGRESS, HsmState.ACTIVE)
    assert network.changes() == []
    assert network.diff()["left_out"] == [f"Left out that AWS has replaced {old_id} with hsm-successor"]


def test_a_successor_that_is_being_created_is_no_change(network):
    let_aws_replace(network, HsmState.ACTIVE, HsmState.CREATE_IN_PROGRESS)
    assert network.changes() == []
    assert network.diff()["left_out"] == []


def test_a_successor_is_compared_with_the_hsm_that_it_replaces(network):
    let_aws_replace(network, HsmState.DELETED, HsmState.DEGRADED)
    assert [change["says"] for change in network.diff()["changes"]] == ["state: active → degraded"]


def test_an_hsm_that_leaves_without_a_successor_is_a_change(network):
    old, *others = network.world.plane.held[CLUSTER].hsms
    network.change_cluster(hsms=(replace(old, state=HsmState.DELETE_IN_PROGRESS), *others))
    assert "changed HSM" in network.changes()


def test_unread_acls_are_not_called_compared(network):
    assert "network ACLs" in network.diff()["compared"]
    network.world.network.denied.add(NetworkKind.NETWORK_ACLS)
    assert "network ACLs" not in network.diff()["compared"]
    assert any(line.startswith("network ACL") for line in network.diff()["not_compared"])


@pytest.mark.parametrize("was_registered", [False, True])
def test_a_client_that_joins_or_leaves_the_context_is_no_change(network, was_registered):
    network.group_of(network.hsm)["IpPermissions"] = []
    network.register_client(was_registered)
    network.take_baseline()
    network.register_client(not was_registered)
    assert network.changes() == []
    assert network.group_of(network.client)["GroupId"] in network.diff()["left_out"][0]


def test_the_last_rule_of_a_clients_group_is_missed(network):
    network.group_of(network.client).update(IpPermissions=[], IpPermissionsEgress=[])
    assert set(network.changes()) == {"removed network rule"}


@pytest.mark.parametrize(("end", "rules"), [("hsm", ["added network rule"]), ("client", [])])
def test_a_further_group_on_an_interface_is_a_change(network, end, rules):
    group = {"GroupId": "sg-0fff", "IpPermissions": [OPEN_RULE], "IpPermissionsEgress": []}
    network.document["snapshot"]["SecurityGroups"].append(group)
    getattr(network, end)["Groups"].append({"GroupId": "sg-0fff"})
    assert network.changes() == [*rules, "changed network interface"]


def test_an_old_snapshot_is_compared_as_far_as_it_goes(audit):
    audit.make_baseline_old()
    audit.change_cluster(backup_retention_days=7)
    assert audit.changes() == ["changed cluster"]
    assert "audit log retention and the resources of IAM permissions" in audit.run("posture", "diff").out


def test_an_old_snapshot_needs_no_further_permission(audit):
    audit.make_baseline_old()
    audit.fail_to_read_log_group(Denied("logs:DescribeLogGroups"))
    assert "DescribeLogGroups" not in str(audit.diff()["not_compared"])


@pytest.mark.parametrize("output", ["table", "nagios"])
def test_no_change_says_what_was_compared(audit, output):
    answer = audit.run("posture", "diff", "-o", output).out
    assert "clusters, HSMs, users" in answer
    assert "security groups" not in answer


def test_snapshots_in_the_wrong_order_get_a_warning(audit):
    paths = [str(audit.folder / name) for name in ("old", "new")]
    for path in paths:
        audit.run("posture", "snapshot", "--out", path)
        audit.world.clock.sleep(60)
    assert "reversed" in audit.run("posture", "diff", *reversed(paths)).err
    assert audit.run("posture", "diff", *paths).err == ""


def test_only_who_deleted_an_hsm_has_removed_it(audit):
    audit.change_cluster(hsms=audit.world.plane.held[CLUSTER].hsms[1:])
    audit.log("CN_LOGIN", "app", "")
    audit.call("ModifyCluster", CLUSTER, *HSMS, who="modifier")
    audit.call("DeleteHsm", CLUSTER, HSMS[0], who="refused", error="AccessDenied")
    audit.call("DeleteHsm", CLUSTER, "hsm-other", who="deleter of another")
    assert audit.authors() == [""]
    audit.call("DeleteHsm", CLUSTER, HSMS[0])
    assert audit.authors() == [ALICE]


def test_the_author_has_set_that_value_on_that_cluster(audit):
    audit.change_cluster("cluster-second23456", hsms=())
    audit.take_baseline()
    for cluster_id in list(audit.world.plane.held):
        audit.world.plane.held[cluster_id] = replace(audit.world.plane.held[cluster_id], backup_retention_days=7)
        audit.world.trail.events.append(event("ModifyCluster", cluster_id, minutes=25, who=f"admin of {cluster_id}"))
        audit.world.trail.events.append(event("TagResource", cluster_id, minutes=25))
    assert audit.authors() == [f"admin of {CLUSTER}", "admin of cluster-second23456"]


def test_the_audit_log_names_who_deleted_a_user(audit):
    audit.world.consoles.cluster.each(lambda users: users.pop("ann"))
    audit.log("CN_CHANGE_PSWD", "ann", "ann")
    audit.log("CN_DELETE_USER", "bob", "admin2")
    audit.log("CN_DELETE_USER", "ann", "admin")
    assert audit.authors() == ["admin"]


def test_who_changed_a_password_has_not_locked_the_user(audit):
    audit.world.consoles.cluster.each(lambda users: users.update(ann=replace(users["ann"], failures=5)))
    audit.log("CN_CHANGE_PSWD", "ann", "admin")
    assert audit.authors() == [""]


def test_the_journal_names_an_author_only_since_the_snapshot(audit):
    assert audit.run("cluster", "modify", "--retention", "120").code == 0
    assert audit.authors() == [audit.world.hsmctl().account.caller().arn]
    audit.take_baseline()
    audit.change_cluster(backup_retention_days=7)
    assert audit.authors() == [""]


def test_only_who_set_a_roles_permissions_has_changed_them(audit):
    audit.world.account.policies["role/app"] = (READS_ALL,)
    for name in ("TagRole", "PutUserPolicy", "UpdateAssumeRolePolicy", "PutRolePolicy"):
        audit.call(name, "app", service="iam", who=name)
    audit.call("AttachRolePolicy", "app", service="iam", error="AccessDenied")
    assert audit.authors() == ["PutRolePolicy"]


def test_an_inbound_rule_is_not_added_by_an_outbound_one(network):
    group = network.group_of(network.hsm)
    group["IpPermissions"].append(OPEN_RULE)
    for name in ("AuthorizeSecurityGroupEgress", "RevokeSecurityGroupIngress", "AuthorizeSecurityGroupIngress"):
        network.call(name, group["GroupId"], service="ec2", who=name)
    assert network.authors() == ["AuthorizeSecurityGroupIngress"]


def test_a_change_is_reported_although_cloudtrail_is_denied(audit):
    audit.world.account.policies["role/app"] = (READS_ALL,)
    audit.world.trail.error = Denied("cloudtrail:LookupEvents")
    assert audit.diff()["unread"] == ["events of iam: cloudtrail:LookupEvents"]


def test_access_to_parameter_store_is_not_new_beside_an_old_snapshot(audit):
    audit.make_baseline_old()
    audit.world.account.policies.update({"role/app": (READS_ONE, READS_PARAMETER), "role/web": (READS_PARAMETER,)})
    assert audit.changes() == []


def test_a_backup_that_still_exists_has_only_changed(audit):
    second_backup(audit.world)
    for verb, says in (
        ("retain", "never expires: no → yes"),
        ("release", "never expires: yes → no"),
        (f"delete --confirm {BACKUP[-6:]}", "state: ready → pending_deletion"),
        ("restore", "state: pending_deletion → ready"),
    ):
        assert audit.run("backup", *verb.split(), BACKUP).code == 0
        (change,) = audit.diff()["changes"]
        assert (change["word"], change["says"]) == ("changed", says)
        audit.take_baseline()


def test_a_retained_backup_that_is_gone_was_removed(audit):
    audit.run("backup", "retain", BACKUP)
    audit.take_baseline()
    audit.world.plane.backups = lambda *_, **__: ()
    assert audit.changes() == ["removed backup"]


def test_a_deleted_cluster_leaves_its_backups_and_audit_log(audit):
    audit.run("backup", "retain", BACKUP)
    audit.take_baseline()
    audit.world.plane.held.clear()
    assert {"removed cluster", "removed backup", "removed audit log"} & set(audit.changes()) == {"removed cluster"}
