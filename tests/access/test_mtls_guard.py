"""No change of mutual TLS cuts off a host without naming it, and `client check` names a rejected certificate."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.changes import scenes
from support.changes.scenes import END, run
from support.command_run import Ran, hsmctl
from support.host.memory_clients import ADMIN_PASSWORD, MemoryConsole, MemoryConsoles
from support.initialization import certificates
from support.world import CLUSTER, HSMS, NOW, ZONES, World, hsm, lab_context

from hsmctl.access.io.client_certificate import ClientCertificates
from hsmctl.access.mtls_guard import MtlsGuard
from hsmctl.access.mtls_policy import MtlsPolicies, certificate_paths
from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.rules.client_check import ClientConfiguration, ConfiguredCluster, TlsPair
from hsmctl.host.rules.mtls import MtlsPolicy
from hsmctl.token.rules.agent_host import NoPython

pytest_plugins = ["support.changes.fixtures"]
OLD_CA = certificates.root("old", NOW)
NEW_CA = certificates.root("new", NOW)
OLD = OLD_CA.below("app", NOW, ca=False).pem
NEW = NEW_CA.below("app", NOW, ca=False).pem
HOSTS = ("app1", "app2", "app3")
SUBNETS = ("--subnet", "subnet-aaaaaaaa", "--subnet", "subnet-bbbbbbbb")
CONFIRM = ("--confirm", CLUSTER[-6:])
ENFORCE = ("mtls", "enforce", "--allow-sources", "a test", "--dry-run")
DEREGISTER = ("mtls", "deregister", "0x01", "--dry-run")
CONFIGURE = ("client", "configure", "app2", "--client-cert", "/new.pem", "--client-key", "/k", "--dry-run")


class EnforcingWorld(World):
    """A cluster that enforces mutual TLS, and three hosts with certificates of the old CA."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.cluster = self.consoles.cluster
        self.cluster.anchors["0x01"] = (OLD_CA.pem, set(HSMS))
        self.cluster.enforced = "cluster"
        self.cluster.client_certificate = "/old.pem"
        self.consoles = MemoryConsoles(self.cluster, *HOSTS)
        self.clients.hosts = dict.fromkeys(HOSTS, self.cluster.addresses)
        self.clients.files = {"/old.pem": OLD, "/new.pem": NEW}
        self.clients.shown = dict.fromkeys(HOSTS, "/old.pem")
        password = folder / "password"
        password.touch(0o600)
        password.write_text(ADMIN_PASSWORD)
        self.context = replace(lab_context(), password=Source(SourceKind.FILE, (str(password),)))

    def run(self, *words: str) -> Ran:
        return hsmctl(self, *words, context=self.context, folder=self.folder)

    def move_to_new_ca(self, *hosts: str) -> None:
        (self.folder / "new.pem").write_text(NEW_CA.pem)
        assert self.run("mtls", "register", str(self.folder / "new.pem")).code == ExitCode.OK
        self.clients.shown.update(dict.fromkeys(hosts, "/new.pem"))

    def forget_password(self) -> None:
        self.context = replace(self.context, user="", password=None)

    def service(self, kind):
        return self.hsmctl(self.context, folder=self.folder).use(kind)


@pytest.fixture
def world(tmp_path: Path) -> EnforcingWorld:
    return EnforcingWorld(tmp_path)


def test_enforcing_is_refused_for_a_third_host_without_a_certificate(world):
    world.cluster.enforced = "none"
    del world.clients.shown["app3"]
    ran = world.run(*ENFORCE)
    assert ran.code == ExitCode.CONFLICT
    assert "app3: no client certificate is configured (cli, pkcs11)" in ran.out
    assert world.run(*ENFORCE, "--allow-unreachable", "it is retired").code == ExitCode.OK


def test_enforcing_is_refused_while_a_host_does_not_answer(world):
    world.clients.errors["app3"] = Unreachable("app3", "timed out")
    ran = world.run(*ENFORCE)
    assert ran.code == ExitCode.CONFLICT
    assert "app3: timed out" in ran.out
    assert world.run(*ENFORCE, "--allow-unreachable", "it is retired").code == ExitCode.OK


def test_enforcing_names_the_hosts_without_a_login(world):
    world.context = replace(world.context, clients=(ClientEntry(name="web1", source="10.0.0.9"),))
    ran = world.run(*ENFORCE)
    assert ran.code == ExitCode.OK
    assert "web1: hsmctl has no login there" in ran.out


def test_the_only_host_of_a_context_is_enough_to_enforce(world):
    world.consoles = MemoryConsoles(world.cluster, "app1")
    world.clients.hosts = {"app1": world.cluster.addresses}
    assert world.run(*ENFORCE).code == ExitCode.OK


@pytest.mark.parametrize("has_password", [True, False], ids=["enforced", "enforcement unknown"])
def test_an_anchor_that_a_host_needs_is_not_removed(world, has_password):
    world.move_to_new_ca("app1", "app3")
    if not has_password:
        world.forget_password()
    ran = world.run(*DEREGISTER)
    assert ran.code == ExitCode.CONFLICT
    assert "app2 could not connect afterwards" in ran.out
    assert world.run(*DEREGISTER, "--allow-unreachable", "it is retired").code == ExitCode.OK


def test_without_enforcement_the_host_that_needs_an_anchor_keeps_it(world):
    world.move_to_new_ca("app1", "app3")
    world.cluster.enforced = "none"
    ran = world.run(*DEREGISTER)
    assert ran.code == ExitCode.CONFLICT
    assert "app2: no trust anchor vouches" in ran.out


def test_a_host_that_is_cut_off_already_does_not_keep_an_anchor(world):
    world.move_to_new_ca("app1", "app2")
    del world.clients.shown["app3"]
    assert world.run(*DEREGISTER).code == ExitCode.OK


def test_a_certificate_for_a_cluster_without_trust_anchors_is_doubted(world):
    world.cluster.anchors.clear()
    assert "has no trust anchor" in world.run(*CONFIGURE).out


@pytest.mark.parametrize("enforced", ["cluster", "none"])
def test_a_certificate_of_an_unregistered_ca_is_not_configured(world, enforced):
    world.cluster.enforced = enforced
    refused = world.run(*CONFIGURE)
    assert refused.code == ExitCode.CONFLICT
    assert "hsmctl mtls register FILE" in refused.out
    world.move_to_new_ca()
    assert world.run(*CONFIGURE).code == ExitCode.OK


def test_a_certificate_can_be_renewed_when_no_host_connects(world):
    world.cluster.down = dict.fromkeys(HOSTS, Unreachable("cloudhsm-cli", "HSM is disconnected"))
    ran = world.run(*CONFIGURE)
    assert ran.code == ExitCode.OK
    assert "no host could read the trust anchors" in ran.out


def test_when_no_host_connects_the_journal_only_doubts_a_certificate(world):
    world.move_to_new_ca()
    world.cluster.down = dict.fromkeys(HOSTS, Unreachable("cloudhsm-cli", "HSM is disconnected"))
    world.clients.files["/new.pem"] = certificates.root("registered elsewhere", NOW).below("app", NOW, ca=False).pem
    ran = world.run(*CONFIGURE)
    assert ran.code == ExitCode.OK
    assert "no trust anchor vouches" in ran.out


def test_an_expired_certificate_is_named_and_refused_when_no_host_connects(world):
    world.cluster.down = dict.fromkeys(HOSTS, Unreachable("cloudhsm-cli", "HSM is disconnected"))
    expired = OLD_CA.below("app", NOW, ca=False, days=(-30, -1)).pem
    world.clients.files = dict.fromkeys(world.clients.files, expired)
    assert "cannot connect: its client certificate expired" in " ".join(world.run("client", "check").out.split())
    assert world.run(*CONFIGURE).code == ExitCode.CONFLICT


@pytest.mark.parametrize(("enforced", "code"), [("cluster", ExitCode.CONFLICT), ("none", ExitCode.OK)])
def test_a_new_host_needs_a_certificate_only_if_mtls_is_enforced(world, enforced, code):
    world.cluster.enforced = enforced
    del world.clients.shown["app3"]
    assert world.run("client", "add", "app3", "--dry-run").code == code


@pytest.mark.parametrize(
    ("path", "cause"),
    [
        ("", "no client certificate is configured, and the cluster enforces mTLS"),
        ("/new.pem", "no trust anchor vouches"),
    ],
)
def test_client_check_names_the_certificate_as_the_cause(world, path, cause):
    world.clients.shown["app2"] = path
    world.cluster.down["app2"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    ran = world.run("client", "check", "app2")
    assert ran.code == ExitCode.NO
    assert cause in " ".join(ran.out.split())
    assert "net probe" not in ran.out


def test_client_check_does_not_blame_a_certificate_that_is_not_needed(world):
    world.cluster.enforced = "none"
    del world.clients.shown["app2"]
    world.cluster.down["app2"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    assert "certificate" not in world.run("client", "check", "app2").out


def backup_taken(minutes: int) -> Backup:
    """The journal in memory dates every change NOW."""
    created = NOW + timedelta(minutes=minutes)
    return Backup(backup_id="backup-aaaaaaaaaaa", state=BackupState.READY, cluster_id=CLUSTER, created=created)


@pytest.mark.parametrize(("minutes", "is_refused"), [(-1, True), (1, False)], ids=["before", "after"])
def test_a_backup_trusts_only_the_ca_of_its_time(world, minutes, is_refused):
    world.move_to_new_ca(*HOSTS)
    assert world.run("mtls", "deregister", "0x01", *CONFIRM).code == ExitCode.OK
    checks = world.service(MtlsGuard).check_restore(backup_taken(minutes), [world.clients.inspect("app1")])
    assert any(not check.holds for check in checks) is is_refused


def test_a_backup_from_before_a_release_still_enforces(world):
    assert world.run("mtls", "release").code == ExitCode.OK
    assert world.service(MtlsPolicies).policy_of_backup(backup_taken(-1)).is_enforced


def test_the_journal_tells_the_policy_of_a_cluster_that_is_gone(world):
    world.move_to_new_ca()
    assert world.run(*ENFORCE[:-1], *CONFIRM).code == ExitCode.OK
    del world.plane.held[CLUSTER]
    policy = world.service(MtlsPolicies).policy_of_backup(backup_taken(1))
    assert policy.anchors == (NEW_CA.pem.strip(),)
    assert policy.is_enforced


def test_a_certificate_is_trusted_through_the_intermediate_in_its_file():
    intermediate = OLD_CA.below("issuing", NOW)
    leaf = intermediate.below("app", NOW, ca=False).pem
    assert not ClientCertificates().rejection_reason(leaf + intermediate.pem, [OLD_CA.pem], NOW)
    assert ClientCertificates().rejection_reason(leaf, [OLD_CA.pem], NOW)


def test_an_expired_certificate_is_rejected():
    assert "expired on" in ClientCertificates().rejection_reason(OLD, [OLD_CA.pem], NOW + timedelta(days=100_000))


def test_kms_is_refused_a_cluster_that_enforces_mtls(world):
    assert "the cluster enforces mutual TLS" in world.run("kms", "store", "preflight").out
    world.cluster.enforced = "none"
    assert "mutual TLS" not in world.run("kms", "store", "preflight").out


def test_a_restore_names_the_hosts_that_its_backup_does_not_trust(world):
    world.move_to_new_ca("app2")
    backup = backup_taken(-1)
    world.plane.backup_list = (backup,)
    ran = world.run("cluster", "create", "--from-backup", backup.backup_id, *SUBNETS, "--dry-run")
    assert "warning: app2 could not connect afterwards" in ran.out


def current_policy(world):
    return world.service(MtlsPolicies).current(world.plane.held[CLUSTER])


def test_a_cluster_without_trust_anchors_does_not_enforce(world):
    world.cluster.anchors.clear()
    assert current_policy(world).is_enforced is False


def test_a_cluster_that_answers_a_host_without_a_certificate_does_not_enforce(world):
    world.cluster.client_certificate = ""
    assert current_policy(world).is_enforced is False


def test_a_component_of_two_clusters_presents_the_certificate_of_the_one_that_is_asked(world):
    entries = (
        ConfiguredCluster(cluster_id=CLUSTER, addresses=(), client_certificate="/old.pem"),
        ConfiguredCluster(cluster_id="cluster-other", addresses=(), client_certificate="/new.pem"),
    )
    state = world.clients.inspect("app1")
    component = replace(state.components[0], configuration=ClientConfiguration(clusters=entries))
    assert certificate_paths(replace(state, components=(component,)), CLUSTER) == {"cli": "/old.pem"}


def check_removal_of_new_ca(world):
    before = MtlsPolicy(anchors=(OLD_CA.pem, NEW_CA.pem))
    return world.service(MtlsGuard).check_policy(world.plane.held[CLUSTER], MtlsPolicy(anchors=(OLD_CA.pem,)), before)


def test_the_certificate_of_a_host_that_stays_trusted_is_read_once(world):
    hosts_read = []
    read = world.clients.read
    world.clients.read = lambda host, path: hosts_read.append(host) or read(host, path)
    check_removal_of_new_ca(world)
    assert sorted(hosts_read) == list(HOSTS)


def test_without_enforcement_a_host_without_a_login_is_named(world):
    world.cluster.enforced = "none"
    world.context = replace(world.context, clients=(ClientEntry(name="web1", source="10.0.0.9"),))
    (check,) = check_removal_of_new_ca(world)
    assert check.is_partial


def restored_cluster(world):
    """Return a cluster without HSMs that is restored from a backup of a minute ago."""
    backup = backup_taken(-1)
    world.plane.backup_list = (backup,)
    return replace(world.plane.held[CLUSTER], cluster_id="cluster-restored", hsms=(), source_backup_id=backup.backup_id)


def test_a_backup_from_before_the_first_trust_anchor_doubts_only_a_certificate(world):
    world.cluster.anchors.clear()
    world.move_to_new_ca()
    world.forget_password()
    state = world.clients.inspect("app1")
    assert world.service(MtlsPolicies).policy_of_backup(backup_taken(-1)).anchors == ()
    del world.clients.shown["app2"]
    assert restore_doubts(world, -1) == ["app1 can connect afterwards"]
    assert world.service(MtlsGuard).check_host(restored_cluster(world), state) == ()


def test_a_cluster_from_a_backup_without_enforcement_doubts_no_host(world):
    world.cluster.enforced = "none"
    del world.clients.shown["app1"]
    assert world.service(MtlsGuard).check_host(restored_cluster(world), world.clients.inspect("app1")) == ()


def restore_doubts(world, minutes: int) -> list[str]:
    checks = world.service(MtlsGuard).check_restore(backup_taken(minutes), map(world.clients.inspect, HOSTS[:2]))
    assert all(check.holds for check in checks)
    return [check.what for check in checks]


def test_the_backup_of_a_deleted_cluster_that_the_journal_does_not_know_doubts_only_a_certificate(world):
    del world.plane.held[CLUSTER]
    del world.clients.shown["app2"]
    assert restore_doubts(world, -1) == ["app1 can connect afterwards"]


def test_a_certificate_is_not_doubted_if_the_journal_has_its_anchor_from_before_the_backup(world):
    world.move_to_new_ca("app1")
    assert restore_doubts(world, 1) == ["app2 can connect afterwards"]


def test_hosts_without_certificates_are_doubted_if_mutual_tls_was_released_after_the_backup(world):
    assert world.run("mtls", "release").code == ExitCode.OK
    del world.plane.held[CLUSTER]
    world.clients.shown.clear()
    assert restore_doubts(world, -1) == ["the backup's mutual TLS accepts the hosts"]
    assert restore_doubts(world, 1) == []


def test_cluster_create_names_a_certificate_whose_anchor_is_newer_than_the_backup(world):
    world.move_to_new_ca(*HOSTS)
    del world.plane.held[CLUSTER]
    world.plane.backup_list = (backup_taken(-1),)
    ran = world.run(
        "cluster", "create", "--from-backup", "backup-aaaaaaaaaaa", "--subnet", "subnet-a", "--subnet", "subnet-b"
    )
    assert ran.code == ExitCode.OK
    assert "its trust anchor was registered after the backup" in ran.err


def without_certificates(plan):
    """Earlier versions stored only the path of a trust anchor."""
    steps = tuple(replace(step, inputs={"path": "/new.pem"}) for step in plan.steps)
    return replace(plan, steps=steps)


@pytest.mark.parametrize(
    "change_plan",
    [
        pytest.param(lambda plan: replace(plan, noun="client"), id="another kind of operation"),
        pytest.param(lambda plan: replace(plan, cluster_id="cluster-other"), id="another cluster"),
        pytest.param(without_certificates, id="an earlier version"),
    ],
)
def test_the_journal_tells_no_policy_without_a_trust_anchor_of_this_cluster(world, change_plan):
    world.move_to_new_ca()
    started = next(record for record in world.journal.written if "plan" in record)
    started["plan"] = change_plan(started["plan"])
    del world.plane.held[CLUSTER]
    assert world.service(MtlsPolicies).policy_of_backup(backup_taken(1)) is None


def test_cluster_up_takes_no_host_from_another_cluster_that_this_one_would_reject(world):
    world.clients.hosts["app1"] = ("10.9.9.9",)
    del world.clients.shown["app1"]
    up = ("cluster", "up", CLUSTER, "--hsms", "3", "--switch-client", "it moves", "--dry-run")
    ran = world.run(*up)
    assert "app1 could not connect afterwards" in ran.out, ran.err
    assert ran.code == ExitCode.CONFLICT
    assert world.run(*up, "--allow-unreachable", "a certificate follows").code == ExitCode.OK


@pytest.mark.parametrize("verb", ["configure", "fix"])
def test_no_host_leaves_its_cluster_for_one_that_would_reject_it(world, verb):
    member = hsm("hsm-zzzzzzzzzzz", ZONES[0], "10.9.9.9")
    other = replace(world.plane.held[CLUSTER], cluster_id="cluster-zzzzzzzzzzz", hsms=(member,), tags={})
    world.plane.held[other.cluster_id] = other
    world.clients.hosts["app2"] = (member.address,)
    del world.clients.shown["app2"]
    ran = world.run("client", verb, "app2", "--cluster", CLUSTER, "--dry-run")
    assert "app2 could not connect afterwards" in ran.out, ran.err
    assert ran.code == ExitCode.CONFLICT


def test_cluster_up_is_not_refused_for_a_host_that_keeps_both_its_clusters(world):
    def inspect_with_second_cluster(host, inspect=world.clients.inspect):
        state = inspect(host)
        if host != "app3":
            return state
        cli = state.components[0]
        own_entry = replace(cli.configuration.clusters[0], cluster_id=CLUSTER, client_certificate="")
        entries = (own_entry, ConfiguredCluster(cluster_id="cluster-other", ca_file="/ca"))
        return replace(state, components=(replace(cli, configuration=ClientConfiguration(clusters=entries)),))

    world.clients.inspect = inspect_with_second_cluster
    ran = world.run("cluster", "up", CLUSTER, "--hsms", "4", "--dry-run")
    assert ran.code == ExitCode.OK, ran.out


def test_enforcing_is_refused_for_a_host_whose_library_does_not_start(world):
    world.tokens.errors["app3"] = Unreachable("no answer from app3", "invalid ELF header")
    ran = world.run(*ENFORCE)
    assert ran.code == ExitCode.CONFLICT
    assert "app3: the PKCS#11 library does not start: invalid ELF header" in ran.out
    assert world.run(*ENFORCE, "--allow-unreachable", "it is retired").code == ExitCode.OK


def test_enforcing_is_refused_for_a_host_with_an_unusable_key(world):
    inspect = world.clients.inspect
    world.clients.inspect = lambda host: replace(inspect(host), unusable={TlsPair("/old.pem", ""): "/k is empty"})
    ran = world.run(*ENFORCE)
    assert ran.code == ExitCode.CONFLICT
    assert "app3: /k is empty (cli, pkcs11)" in ran.out


def test_enforcing_names_a_host_whose_library_cannot_be_tested(world):
    world.tokens.errors["app3"] = NoPython("Python on app3 is missing", "it has no python3")
    ran = world.run(*ENFORCE)
    assert ran.code == ExitCode.OK
    assert "app3: not tested whether the PKCS#11 library starts" in ran.out


def test_enforcing_only_names_a_key_that_the_login_cannot_read(world):
    inspect = world.clients.inspect
    world.clients.inspect = lambda host: replace(inspect(host), unreadable=frozenset({"/old.pem"}))
    ran = world.run(*ENFORCE)
    assert ran.code == ExitCode.OK
    assert "app3: the login cannot read /old.pem" in ran.out


@pytest.mark.extended
def test_mutual_tls_is_not_enforced_while_a_host_connects_to_no_hsm(scene_world, monkeypatch):
    scenes.certificates_on_hosts(scene_world)
    hsms = MemoryConsole.hsms
    monkeypatch.setattr(MemoryConsole, "hsms", lambda console: () if console.host == "app2" else hsms(console))
    assert "not connected to any HSM" in run(scene_world, f"mtls enforce --allow-sources test {END}").err
    assert scene_world.consoles.cluster.enforced == "none"
