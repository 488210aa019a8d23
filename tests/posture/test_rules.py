"""Every rule with good and bad facts; what could not be read is unknown, and a waiver ends."""

from annotationlib import Format, get_annotations
from collections.abc import Mapping
from dataclasses import fields, replace
from datetime import date, timedelta
from typing import Any

import pytest
from support.posture.memory_account import PAGER, PROFILE, FakeAccount
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, REGION, seed_keys, three_hsms

from hsmctl.aws.cluster import Backup, BackupState, Certificates, ClusterState
from hsmctl.base.errors import Conflict, Denied, OtherCa
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.findings import FindingLevel, RuleSeverity
from hsmctl.base.waiver import Waiver
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.host.rules.client_check import ClientAspect, ClientFinding
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.key.rules.key_age import KeyOrigin
from hsmctl.key.rules.lint import KeyRecords, LintOptions
from hsmctl.key.rules.lint import judge as lint
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.net.rules.exposure import AccessFound, AccessSource, AccessSourceKind, Exposure
from hsmctl.net.rules.snapshot import Snapshot, read_snapshot
from hsmctl.posture.rules.account import SubnetSettings
from hsmctl.posture.rules.event_pattern import DELETIONS
from hsmctl.posture.rules.facts import AccountFacts, BackupCopies, BackupSharing, ClusterFacts, NetworkAccess
from hsmctl.posture.rules.identity import IamUser, PolicyStatement, Principal, RootUser
from hsmctl.posture.rules.judge import EVERY_RULE, PostureResult, declared_rules, judge_account, judge_cluster
from hsmctl.posture.rules.observation import PostureOutcome
from hsmctl.posture.rules.records import AuditLogGroup, EventWatch, Recipient, TrailBucket
from hsmctl.posture.rules.rule import KEY_COVERAGE
from hsmctl.posture.rules.snapshot import snapshot_of
from hsmctl.posture.rules.snapshot_change import describe_unread, differences
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport, judge
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.transport_name import PREFIX

TAGGED = replace(three_hsms(), tags={"Owner": "payments", "env": "prod"}, certificates=Certificates(cluster="PEM"))
GROUP = TAGGED.security_group
RETAINED = Backup(backup_id="backup-1", state=BackupState.READY, cluster_id=CLUSTER, created=NOW, never_expires=True)
SUBNETS = [f"subnet-{letter}" for letter in "abc"]


def network(gateway: str = "local", ports=(2223, 2225), member=GROUP, more=()) -> Snapshot:
    """The subnets of the HSMs, with one route table."""
    rows = [
        {"SubnetId": name, "VpcId": "vpc-0a1b2c3d", "CidrBlock": f"10.0.{place}.0/24", "AvailabilityZoneId": "euc1-az1"}
        for place, name in enumerate(SUBNETS)
    ]
    routes = [{"DestinationCidrBlock": "0.0.0.0/0", "GatewayId": gateway, "State": "active"}]
    table = {
        "RouteTableId": "rtb-1",
        "VpcId": "vpc-0a1b2c3d",
        "Associations": [{"Main": True, "RouteTableId": "rtb-1"}],
        "Routes": routes,
    }
    own = [{"IpProtocol": "tcp", "FromPort": ports[0], "ToPort": ports[1], "UserIdGroupPairs": [{"GroupId": member}]}]
    group = {"GroupId": GROUP, "IpPermissions": [*own, *more], "IpPermissionsEgress": own}
    return read_snapshot({"Subnets": rows, "RouteTables": [table], "SecurityGroups": [group]})


def closed(**more):
    return {"network": Ok(NetworkAccess(exposure=Exposure(opened=(), gaps=()), snapshot=network(**more)))}


def client(level):
    return Ok(
        {"app1": Ok((ClientFinding(host="app1", component="cli", what=ClientAspect.CA, level=level, says="its CA"),))}
    )


def logins(*numbers, opcode="CN_LOGIN"):
    at = NOW - timedelta(hours=1)
    entries = [AuditEntry(at=at, sequence=number, opcode=opcode, code=0, response="") for number in numbers]
    return Ok({HSMS[0]: HsmLog(entries=entries)})


def admin(name: str, **more: str) -> HsmUser:
    words = {"role": "admin", "locked": "false", "coverage": "full", "mfa": "enabled", "quorum": "enabled"}
    return HsmUser(name=name, **{**words, **more})


ADMINS = tuple(map(admin, ("alice", "bob", "carol")))


def report(**more: Any) -> CoverageReport:
    """Three admins with second factors, a quorum of 2, and enforced mTLS."""
    values = {"user": 2, "quorum": 2, "cluster": 2}
    known: dict[str, Any] = {
        "users": ADMINS,
        "values": values,
        "connected": 3,
        "enforcement": "cluster",
        "anchors": (),
        "keys": (),
    }
    return judge(ClusterEvidence(cluster_id=CLUSTER, active=HSMS, host="app1", **{**known, **more}))


def status(*findings: Problem) -> Ok[ClusterStatus]:
    return Ok(ClusterStatus(cluster=three_hsms(), findings=findings))


def sick(topic: StatusTopic, severity=StatusSeverity.CRITICAL) -> Mapping[str, object]:
    """The facts of a cluster whose status has a finding about a topic."""
    return {"status": status(Problem(topic=topic, severity=severity, brief="brief", says="says", about="HSMs"))}


def copied(days: int) -> Backup:
    made = NOW - timedelta(days=days)
    return Backup(backup_id="backup-copy", state=BackupState.READY, source_cluster=CLUSTER, created=made)


def keys(**changes: Any) -> Any:
    """What `key lint` says about five AES keys that keep all rules that can be judged here."""
    found = [replace(key, **changes) for key in seed_keys()]
    return lint(found, LintOptions(), KeyRecords(now=NOW, beyond={"KY-07": "no ages", "KY-09": "no users"}))


ALARM = FakeAccount().alarm
CAPACITY = [
    replace(ALARM, metric="HsmKeysTokenOccupied", threshold=13_000),
    replace(ALARM, metric="HsmSessionCount", threshold=1_600),
    replace(ALARM, metric="HsmUsersAvailable", statistic="Minimum", operator="LessThanThreshold", threshold=100),
]
CLUSTER_WELL = ClusterFacts(
    cluster=TAGGED,
    account=ACCOUNT,
    at=NOW,
    status=status(),
    policies=Ok(report()),
    network=Ok(NetworkAccess(exposure=Exposure(opened=(), gaps=()), snapshot=network())),
    copies=Ok(BackupCopies(copies=(copied(3),), unread={})),
    sharing=Ok(BackupSharing(accounts={"backup-q2w3e4r5t6y": ()})),
    customer_ca=Ok("/ca.pem"),
    weak_hash=Ok(""),
    audit_log=Ok(AuditLogGroup(hsm_ids=frozenset(HSMS), kept_days=None, last_entries={HSMS[0]: NOW - timedelta(2)})),
    logins=Ok(()),
    alarms=Ok((ALARM, *CAPACITY)),
    backups=Ok((RETAINED,)),
    subnets=Ok(FakeAccount().subnets()),
    flow_logs=Ok(frozenset(SUBNETS)),
    api_endpoints=Ok(frozenset({TAGGED.vpc_id})),
    clients=client(FindingLevel.OK),
    audit_entries=logins(1, 2),
    keys=Ok(keys()),
)
OPERATOR = PolicyStatement(allows=True, actions=("cloudhsm:Describe*", "ec2:Describe*"))
HOST_ROLE = Principal(name="role/app", statements=(OPERATOR,), profiles=(PROFILE,))
TRAIL = replace(FakeAccount().trail, kms_key="alias/logs")
ACCOUNT_WELL = AccountFacts(
    account=ACCOUNT,
    region=REGION,
    at=NOW,
    root=Ok(RootUser(has_mfa=True, has_access_keys=False)),
    users=Ok((IamUser(name="alice", has_password=True, has_mfa=True, keys_since=(NOW - timedelta(days=9),)),)),
    principals=Ok((HOST_ROLE,)),
    host_roles=Ok({"i-0a1b2c3d": PROFILE}),
    trails=Ok((TRAIL,)),
    watches=Ok(FakeAccount().watches()),
)


def opened() -> NetworkAccess:
    source = AccessSource(kind=AccessSourceKind.RANGE, name="0.0.0.0/0", place="")
    found = AccessFound(source=source, sure=True, reaches=((HSMS[0], 2223),), group_ids=("sg-0a1b2c3d",))
    return NetworkAccess(exposure=Exposure(opened=(found,), gaps=()), snapshot=network())


def may(*actions: str) -> Ok[tuple[Principal, ...]]:
    return Ok((HOST_ROLE, Principal(name="role/ops", statements=(PolicyStatement(allows=True, actions=actions),))))


def trail(**changes):
    return {"trails": Ok((replace(TRAIL, **changes),))}


def expiring(days=None, **rule):
    rules = [{"Status": "Enabled", "Expiration": {"Days": days}, **rule}]
    return trail(bucket=TrailBucket(name="logs", life_cycle=rules))


def alarm(**changes):
    return {"alarms": Ok((replace(ALARM, **changes), *CAPACITY))}


def users(*found, **more):
    return {"policies": Ok(report(users=found, **more))}


BAD: Mapping[str, Mapping[str, Any]] = {
    "AV-01": sick(StatusTopic.HSM),
    "AV-02": sick(StatusTopic.ZONES),
    "AV-03": {"policies": Ok(report(users=(*ADMINS, admin("dave", coverage="inconsistent"))))},
    "AV-04": sick(StatusTopic.CAPACITY),
    "AV-05": sick(StatusTopic.KMS),
    "AV-06": sick(StatusTopic.REACH),
    "AV-07": sick(StatusTopic.OPERATION),
    "AV-08": {"cluster": replace(TAGGED, hsms=TAGGED.hsms[:2])},
    "AV-09": {"clients": client(FindingLevel.BAD)},
    "AV-10": {"cluster": replace(TAGGED, state=ClusterState.UNINITIALIZED, hsms=(), created=NOW - timedelta(days=2))},
    "AV-11": {"cluster": replace(TAGGED, tags={})},
    "BK-01": sick(StatusTopic.BACKUP),
    "BK-02": {"cluster": replace(TAGGED, backup_retention_days=7)},
    "BK-03": {"copies": Ok(BackupCopies(copies=(copied(40),), unread={}))},
    "BK-04": {"sharing": Ok(BackupSharing(accounts={"backup-q2w3e4r5t6y": ("444455556666",)}))},
    "BK-05": {"backups": Ok((RETAINED, replace(RETAINED, state=BackupState.PENDING_DELETION)))},
    "BK-06": {"backups": Ok((replace(RETAINED, never_expires=False),))},
    "BK-07": {"copies": Ok(BackupCopies(copies=(copied(3), copied(400)), unread={}))},
    "NW-01": {"network": Ok(opened())},
    "NW-02": closed(gateway="igw-1"),
    "NW-03": closed(ports=(2223, 2223)),
    "NW-04": closed(ports=(22, 2225)),
    "NW-05": {"flow_logs": Ok(frozenset(SUBNETS[:2]))},
    "NW-06": {"api_endpoints": Ok(frozenset())},
    "NW-07": {"subnets": Ok(dict.fromkeys(SUBNETS, SubnetSettings(free_addresses=1, gives_public_addresses=False)))},
    "CR-01": sick(StatusTopic.CERTIFICATE),
    "CR-02": sick(StatusTopic.TYPE),
    "CR-03": {"cluster": replace(TAGGED, mode="NON_FIPS")},
    "CR-04": {"customer_ca": Failed(OtherCa("not the cluster's CA", "", "set customer_ca"))},
    "CR-05": {"policies": Ok(report(enforcement="none"))},
    "US-01": {"policies": Ok(report(users=(admin("alice"),)))},
    "US-02": {"policies": Ok(report(values={"user": 0, "quorum": 2}))},
    "US-03": {"policies": Ok(report(users=(admin("alice"), admin("bob"))))},
    "US-04": {"policies": Ok(report(users=(*ADMINS, admin("dave", mfa=""))))},
    "US-05": {"policies": Ok(report(users=(*ADMINS, admin("dave", locked="true"))))},
    "US-06": {"policies": Ok(report(users=(*ADMINS, admin("app", role="crypto-user"))))},
    "KY-01": {"keys": Ok(keys(attributes=frozenset({"token", "extractable", "wrap_with_trusted"})))},
    "IA-01": {"root": Ok(RootUser(has_mfa=False, has_access_keys=False))},
    "IA-02": {"users": Ok((IamUser(name="bob", has_password=True, has_mfa=False, keys_since=()),))},
    "IA-03": {
        "users": Ok((IamUser(name="bob", has_password=False, has_mfa=False, keys_since=(NOW - timedelta(days=91),)),))
    },
    "IA-04": {"principals": may("cloudhsm:Delete*")},
    "IA-05": {"principals": may("ec2:*")},
    "IA-06": {"principals": may("secretsmanager:Get*")},
    "IA-07": {"host_roles": Ok({"i-0a1b2c3d": ""})},
    "IA-08": {"principals": may("cloudhsm:Put*")},
    "IA-09": {"principals": may("cloudhsm:DeleteHsm", "cloudtrail:*")},
    "IA-10": {"principals": Ok((HOST_ROLE, Principal(name="user/alice", statements=(OPERATOR,))))},
    "LG-01": {"trails": Ok((replace(TRAIL, is_logging=False),))},
    "LG-02": {"trails": Ok((replace(TRAIL, is_validated=False),))},
    "LG-03": expiring(90),
    "LG-04": {"audit_log": Ok(AuditLogGroup(hsm_ids=frozenset(), kept_days=None))},
    "LG-05": {"audit_log": Ok(AuditLogGroup(hsm_ids=frozenset(HSMS), kept_days=90))},
    "LG-06": {"alarms": Ok((replace(ALARM, recipients=()), *CAPACITY))},
    "LG-07": {"alarms": Ok((ALARM,))},
    "LG-08": {"watches": Ok(())},
    "LG-09": {"audit_entries": logins(1, 5)},
    "LG-10": {"trails": Ok((replace(TRAIL, kms_key=""),))},
}
"""For each rule, facts that break it; the rules for keys have their own tests beside `key lint`."""


FOLLOWS = {"LG-01": ("LG-08",), "IA-09": ("IA-04",), "US-01": ("AV-03", "US-03"), "US-03": ("AV-03",)}
"""Rules that the same facts break too: `sync check` also reports too few approvers and locked users."""


def results(facts: Mapping[str, Any] = {}, waivers: tuple[Waiver, ...] = (), only=()) -> Mapping[str, PostureResult]:
    """The result of every rule, with these facts instead of good ones."""
    names = {each.name for each in fields(ClusterFacts)}
    about_cluster = {name: value for name, value in facts.items() if name in names}
    about_account = {name: value for name, value in facts.items() if name not in names}
    found = (
        *judge_cluster(replace(CLUSTER_WELL, **about_cluster), waivers, only),
        *judge_account(replace(ACCOUNT_WELL, **about_account), waivers, only),
    )
    return {each.rule.rule_id: each for each in found}


def outcomes(found: Mapping[str, PostureResult], *wanted: PostureOutcome) -> set[str]:
    return {name for name, result in found.items() if result.outcome in wanted}


def test_every_rule_is_judged_and_good_facts_keep_all() -> None:
    found = results()
    assert set(found) == set(EVERY_RULE)
    open_ = outcomes(found, PostureOutcome.BROKEN, PostureOutcome.UNKNOWN)
    assert open_ == set(), [found[name].observations for name in open_]


def test_no_two_rules_have_the_same_id() -> None:
    assert [rule.rule_id for rule in declared_rules()] == list(EVERY_RULE)


def test_every_rule_needs_facts_that_exist() -> None:
    for rule in EVERY_RULE.values():
        facts = AccountFacts if rule.is_about_account else ClusterFacts
        assert {rule.needs, *rule.also_needs} <= {KEY_COVERAGE, *(fact.name for fact in fields(facts))}, rule.rule_id


def key(name, *attributes, **changes):
    """What `key lint` says about one key."""
    first = seed_keys()[0]
    named = first.identity._replace(label=name, object_class=changes.pop("of_class", first.identity.object_class))
    found = [replace(first, identity=named, attributes=frozenset(attributes), **changes)] * (
        2 if name == b"twin" else 1
    )
    return {"keys": Ok(lint(found, LintOptions(), KeyRecords(now=NOW, births=Doubt("no records", ""))))}


def recorded(days=1, users=0):
    """What `key lint` says about one key of this age, which is shared with so many users."""
    first = seed_keys()[0]
    born = KeyOrigin(at=NOW - timedelta(days=days), made=True, source="created")
    told = ReportedKey(reference="0x1", shared={f"app{number}": "full" for number in range(users)})
    records = KeyRecords(now=NOW, births={first.identity: born}, reports={first.identity: [told]})
    return {"keys": Ok(lint([first], LintOptions(), records))}


def fine(topic):
    return sick(topic, StatusSeverity.OK)


def unread(topic):
    return sick(topic, StatusSeverity.UNKNOWN)


MEASURED = (
    Problem(topic=StatusTopic.CAPACITY, severity=StatusSeverity.OK, brief="", says="10 %", about=name)
    for name in ("HSMs", "keys", "sessions", "users")
)
APPS = tuple(admin(name, role="crypto-user") for name in ("web", "batch"))
UDP = {"IpProtocol": "udp", "FromPort": 53, "ToPort": 53, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}
NOBODY = (Recipient(arn=PAGER[0].arn, problem="has no confirmed subscription"),)
ORIGIN = ("local", "always_sensitive", "never_extractable")
CA = {"of_class": ObjectClass.PRIVATE}
GOOD = {
    "KY-07": recorded(),
    "KY-09": recorded(users=2),
    "AV-02": fine(StatusTopic.ZONES),
    "AV-04": {"status": status(*MEASURED)},
    "AV-05": fine(StatusTopic.KMS),
    "AV-06": fine(StatusTopic.REACH),
    "BK-01": fine(StatusTopic.BACKUP),
    "CR-01": fine(StatusTopic.CERTIFICATE),
    "US-06": users(*ADMINS, *APPS),
    "KY-02": key(b"root-ca", *ORIGIN, **CA),
}
"""Facts with which a rule passes, where the good ones leave it without a subject."""
BAD_KEYS = {
    "KY-07": recorded(days=800),
    "KY-09": recorded(users=3),
    "KY-02": key(b"root-ca", **CA),
    "KY-03": key(b"kek", "extractable"),
    "KY-04": key(b"kek", "extractable", "trusted"),
    "KY-05": key(b"old", key_type="DES3"),
    "KY-06": key(b"kek", "wrap", "decrypt"),
    "KY-08": key(b""),
    "KY-10": key(PREFIX + b"1"),
}
DECEPTIVE = {
    "AV-01": sick(StatusTopic.STATE, StatusSeverity.PENDING),
    "AV-02": {"cluster": replace(TAGGED, hsms=TAGGED.hsms[:1])},
    "AV-03": users(*ADMINS, keys=None),
    "AV-04": fine(StatusTopic.CAPACITY),
    "AV-05": sick(StatusTopic.KMS, StatusSeverity.PENDING),
    "AV-06": unread(StatusTopic.REACH),
    "AV-07": unread(StatusTopic.HOLD),
    "AV-08": {"cluster": replace(TAGGED, hsms=(*TAGGED.hsms[:2], replace(TAGGED.hsms[2], zone=TAGGED.hsms[0].zone)))},
    "AV-09": {"clients": Ok({"app1": Failed(Denied("host key changed"))})},
    "AV-10": {"cluster": replace(TAGGED, state=ClusterState.UNINITIALIZED, created=None)},
    "AV-11": {"cluster": replace(TAGGED, tags={"Owner": "", "env": "prod"})},
    "BK-01": unread(StatusTopic.BACKUP),
    "BK-02": {"cluster": replace(TAGGED, backup_retention_days=None)},
    "BK-03": {"copies": Ok(BackupCopies(copies=(replace(copied(3), source_cluster="cluster-other"),), unread={}))},
    "BK-04": {"sharing": Ok(BackupSharing(accounts={**{f"backup-{n}": () for n in range(9)}, "backup-old": ("*",)}))},
    "BK-05": {"backups": Ok((replace(RETAINED, state=BackupState.PENDING_DELETION, created=NOW - timedelta(89)),))},
    "BK-06": {"backups": Ok((replace(RETAINED, cluster_id="cluster-other"), replace(RETAINED, never_expires=False)))},
    "BK-07": {"copies": Ok(BackupCopies(copies=(), unread={"eu-west-1": "throttled"}))},
    "NW-01": {
        "network": Ok(
            replace(opened(), exposure=Exposure(opened=(replace(opened().exposure.opened[0], sure=False),), gaps=()))
        )
    },
    "NW-02": {"network": Ok(replace(opened(), snapshot=read_snapshot({})))},
    "NW-03": closed(member="sg-other"),
    "NW-04": closed(more=[UDP]),
    "NW-05": {"flow_logs": Ok(frozenset({"vpc-other", SUBNETS[0]}))},
    "NW-06": {"api_endpoints": Ok(frozenset({"vpc-other"}))},
    "NW-07": {"subnets": Ok(dict.fromkeys(SUBNETS, SubnetSettings(free_addresses=99, gives_public_addresses=True)))},
    "CR-01": unread(StatusTopic.CERTIFICATE),
    "CR-02": sick(StatusTopic.TYPE, StatusSeverity.WARNING),
    "CR-03": {"cluster": replace(TAGGED, hsm_type="hsm1.medium")},
    "CR-04": {"customer_ca": Failed(Conflict("customer CA /ca.pem", "no such file"))},
    "CR-05": {**users(*ADMINS, enforcement="none"), **unread(StatusTopic.KMS)},
    "US-01": users(admin("alice"), admin("bob", locked="true")),
    "US-02": users(*ADMINS, values={"user": 2, "quorum": 0}),
    "US-03": users(*ADMINS[:2], admin("carol", locked="true")),
    "US-04": users(*ADMINS, admin("dave", mfa="inconsistent")),
    "US-05": users(*ADMINS, admin("dave", locked="inconsistent")),
    "US-06": users(*ADMINS, APPS[0], admin("kmsuser", role="crypto-user")),
    "KY-01": key(b"kek", unknown=frozenset({"extractable"})),
    "KY-02": key(b"root-ca", "local", "always_sensitive", **CA),
    "KY-03": key(b"kek", "extractable", unknown=frozenset({"wrap_with_trusted"})),
    "KY-04": key(b"kek", "extractable", unknown=frozenset({"trusted"})),
    "KY-05": key(b"short", key_type="RSA", bits=1024),
    "KY-06": key(b"kek", "wrap", unknown=frozenset({"decrypt"})),
    "KY-07": key(b"of-unknown-age"),
    "KY-08": key(b"twin"),
    "KY-09": key(b"of-unknown-sharing"),
    "KY-10": {"keys": Failed(Denied("login refused"))},
    "LG-01": trail(delivery_error="AccessDenied"),
    "LG-02": trail(digest_error="AccessDenied"),
    "LG-03": expiring(Expiration={"Date": NOW}, Filter={"And": {"Prefix": "AWSLogs/"}}),
    "LG-04": {"audit_log": Ok(AuditLogGroup(hsm_ids=frozenset({*HSMS[:2], "hsm-deleted"}), kept_days=None))},
    "LG-05": {"audit_log": Ok(AuditLogGroup(hsm_ids=frozenset(HSMS), kept_days=180))},
    "LG-06": alarm(dimensions={"ClusterID": CLUSTER}),
    "LG-07": {"alarms": Ok((*CAPACITY[:2], replace(CAPACITY[2], operator="GreaterThanThreshold")))},
    "LG-08": {"watches": Ok((EventWatch(name="f", operations=DELETIONS, recipients=PAGER, log_group="shop"),))},
    "LG-09": {"audit_entries": logins(1, opcode="CN_ZEROIZE")},
    "LG-10": {"trails": Ok((replace(TRAIL, is_logging=False), replace(TRAIL, kms_key="")))},
}
"""Facts that only look as if the rule passed."""
OWN_RULES = [name for name in EVERY_RULE if not name.startswith("IA-")]
"""The identity rules have a table of their own."""


@pytest.mark.parametrize("rule", OWN_RULES)
def test_every_rule_passes_fails_and_is_not_deceived(rule):
    def outcome(facts):
        return results(facts, only=(rule,))[rule].outcome

    assert outcome(GOOD.get(rule, {})) is PostureOutcome.KEPT
    assert outcome({**BAD, **BAD_KEYS}[rule]) is PostureOutcome.BROKEN
    found = results(DECEPTIVE[rule], only=(rule,))[rule]
    assert found.outcome is PostureOutcome.UNKNOWN or (found.outcome == "broken" and found.observations[0].fix)


def selecting(**field):
    fields = [{"Field": "eventCategory", "Equals": ["Management"]}, field]
    return trail(selectors={"AdvancedEventSelectors": [{"FieldSelectors": fields}]})


OWNER = "444455556666"
DENIED = TrailBucket(name="archive", unread="access denied")
SHARED = Ok(dict.fromkeys(SUBNETS, SubnetSettings(free_addresses=99, gives_public_addresses=True, owner=OWNER)))


@pytest.mark.parametrize(
    ("rule", "facts", "word", "says"),
    [
        ("LG-01", trail(owner=OWNER), "passed", OWNER),
        ("LG-01", trail(owner=OWNER, unread="denied"), "not applicable", OWNER),
        ("LG-01", trail(active_at=NOW - timedelta(days=200)), "unknown", "delivered nothing"),
        ("LG-01", selecting(Field="eventSource", NotEquals=["cloudhsm.amazonaws.com"]), "failed", "does not record"),
        ("LG-01", selecting(Field="eventSource", NotEquals=["kms.amazonaws.com"]), "passed", ""),
        ("LG-03", trail(owner=OWNER, bucket=DENIED), "not applicable", OWNER),
        ("LG-03", trail(bucket=replace(DENIED, is_foreign=True)), "not applicable", "another account"),
        ("LG-03", trail(bucket=DENIED), "unknown", "access denied"),
        ("LG-03", expiring(7, Filter={"Prefix": "athena/"}), "passed", "forever"),
        ("LG-03", expiring(7, Filter={"Tag": {"Key": "temporary", "Value": "yes"}}), "passed", "forever"),
        ("LG-10", trail(owner=OWNER, kms_key=""), "not applicable", OWNER),
        ("LG-06", alarm(operator="GreaterThanThreshold"), "failed", "does not fire"),
        ("LG-06", alarm(statistic="Average"), "failed", "does not fire"),
        ("LG-06", alarm(threshold=0), "failed", "also fires"),
        ("LG-06", alarm(dimensions={}), "failed", "never fire"),
        ("LG-06", alarm(dimensions={"Region": REGION}), "passed", ""),
        ("LG-06", alarm(dimensions={"ClusterId": CLUSTER, "HsmId": HSMS[0]}), "failed", HSMS[1]),
        ("LG-06", alarm(recipients=NOBODY), "failed", "notifies nobody"),
        ("LG-06", alarm(statistic=""), "unknown", "review"),
        ("BK-03", {"copies": Ok(BackupCopies(copies=(), unread={}, denied=("us-east-1",)))}, "not applicable", "deny"),
        ("BK-07", {"copies": Ok(BackupCopies(copies=(), unread={}, denied=("us-east-1",)))}, "not applicable", "deny"),
        ("NW-05", {"flow_logs": Ok(frozenset()), "subnets": SHARED}, "not applicable", OWNER),
    ],
)
def test_organizations_and_settings_that_decide_a_rule(rule, facts, word, says):
    found = results(facts, only=(rule,))[rule]
    assert found.outcome.word == word
    assert says in found.observations[0].says


@pytest.mark.parametrize("rule", BAD)
def test_bad_facts_break_their_rule_and_name_a_next_step(rule: str) -> None:
    found = results(BAD[rule])
    assert outcomes(found, PostureOutcome.BROKEN) == {rule, *FOLLOWS.get(rule, ())}
    assert all(each.fix for each in found[rule].observations if each.outcome is PostureOutcome.BROKEN)


@pytest.mark.parametrize(
    ("topic", "cause", "rules"),
    [
        (StatusTopic.BACKUP, Cause.TOO_OLD, {"BK-01"}),
        (StatusTopic.BACKUP, Cause.DRILL_FAILED, {"BK-01"}),
        (StatusTopic.BACKUP, Cause.LIMIT, set()),
        (StatusTopic.ZONES, Cause.LIMIT, set()),
    ],
)
def test_a_problem_of_status_breaks_only_a_rule_that_is_about_its_cause(topic, cause, rules):
    problem = Problem(topic=topic, severity=StatusSeverity.CRITICAL, cause=cause, brief="brief", says="says")
    assert outcomes(results({"status": status(problem)}), PostureOutcome.BROKEN) == rules


@pytest.mark.parametrize(
    "name",
    [name for name, kind in get_annotations(ClusterFacts, format=Format.STRING).items() if kind.startswith("Outcome")],
)
def test_what_could_not_be_read_about_a_cluster_is_unknown(name: str) -> None:
    denied: dict[str, Any] = {name: Failed(Denied("iam:X denied", "no policy", "have it allowed"))}
    found = results(denied)
    assert outcomes(found, PostureOutcome.UNKNOWN)
    assert outcomes(found, PostureOutcome.BROKEN) == set()


@pytest.mark.parametrize("name", ["root", "users", "principals", "host_roles", "trails", "watches"])
def test_what_could_not_be_read_about_the_account_is_unknown(name: str) -> None:
    denied: dict[str, Any] = {name: Failed(Denied("iam:X denied", "no policy", "have it allowed"))}
    found = results(denied)
    assert all(found[each].observations[0].fix == "have it allowed" for each in outcomes(found, PostureOutcome.UNKNOWN))
    assert outcomes(found, PostureOutcome.UNKNOWN)


def waiver(rule: str, about: str, days: int) -> Waiver:
    return Waiver(rule=rule, reason="ticket 4711", until=(NOW + timedelta(days=days)).date(), about=about)


@pytest.mark.parametrize(
    ("about", "days", "outcome"),
    [
        ("*", 0, PostureOutcome.WAIVED),
        ("role/*", 9, PostureOutcome.WAIVED),
        (ACCOUNT, 9, PostureOutcome.WAIVED),
        ("role/other", 9, PostureOutcome.BROKEN),
        ("*", -1, PostureOutcome.BROKEN),
    ],
)
def test_a_waiver_counts_until_its_date_and_for_what_it_names(about: str, days: int, outcome: PostureOutcome) -> None:
    found = results(BAD["IA-04"], (waiver("IA-04", about, days),))["IA-04"]
    assert found.outcome is outcome
    if outcome is PostureOutcome.WAIVED:
        assert "ticket 4711" in found.observations[0].waiver
    if days < 0:
        assert f"its waiver expired on {date(2026, 11, 22)}" in found.observations[0].says


def test_a_certificate_that_expires_soon_is_less_severe_than_an_expired_one() -> None:
    def severity(of: StatusSeverity) -> RuleSeverity:
        each = Problem(topic=StatusTopic.CERTIFICATE, severity=of, brief="x", says="x")
        return results({"status": status(each)})["CR-01"].severity

    assert severity(StatusSeverity.CRITICAL) is RuleSeverity.HIGH
    assert severity(StatusSeverity.WARNING) is RuleSeverity.MEDIUM


def test_a_deleted_copy_is_no_copy():
    gone = BackupCopies(copies=(replace(copied(3), state=BackupState.PENDING_DELETION),), unread={})
    assert results({"copies": Ok(gone)})["BK-03"].outcome is PostureOutcome.BROKEN


def test_a_crypto_user_is_not_advised_for_a_silent_client_host():
    silent = report(users=None, values=None, enforcement="", failures={EvidenceLevel.HOST: "app1 is down"})
    result = repr(results({"policies": Ok(silent), "client_hosts": ("app1",)})["CR-05"])
    assert "help troubleshooting" in result
    assert "add a crypto user" not in result


@pytest.mark.parametrize(("hosts", "step"), [((), "add a client host"), (("app1",), "client check")])
def test_a_rule_about_users_advises_a_client_check_only_if_there_is_a_host(hosts, step):
    unread_users = {"policies": Ok(report(users=None, values=None)), "client_hosts": hosts}
    assert step in results(unread_users)["US-01"].observations[0].fix


@pytest.mark.parametrize("is_shared", [True, False])
def test_the_rule_about_holds_says_when_it_knows_only_this_machine(is_shared):
    (finding,) = results({"has_shared_state": is_shared})["AV-07"].observations
    assert ("on this machine" in finding.says) != is_shared


def test_users_behind_a_silent_client_host_have_not_been_removed():
    silent = report(users=None, values=None, enforcement="", failures={EvidenceLevel.HOST: "app1 is down"})
    old, new = (
        snapshot_of(ACCOUNT_WELL, [each]) for each in (CLUSTER_WELL, replace(CLUSTER_WELL, policies=Ok(silent)))
    )
    assert differences(old, new) == ()
    assert f"user of {CLUSTER}: app1 is down" in describe_unread(old, new)


@pytest.mark.parametrize(("name", "outcome"), [("dave", PostureOutcome.WAIVED), ("orders", PostureOutcome.BROKEN)])
def test_a_waiver_means_a_user_before_a_cluster_of_that_name(name, outcome):
    facts = {
        **users(*ADMINS, admin(name, mfa=""), admin("erin", mfa="")),
        "cluster": replace(CLUSTER_WELL.cluster, tags={"Name": "orders"}),
    }
    assert results(facts, (waiver("US-04", "orders", 9),))["US-04"].outcome is outcome
