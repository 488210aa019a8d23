"""Which client hosts `cluster up` sets up: for a new, a parked and a restored cluster; and what a deletion leaves."""

import shlex
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from support import world
from support.changes.stand_in_steps import stand_in
from support.host.memory_clients import MemoryConsoles
from support.initialization.certificates import root
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion

from hsmctl.app import forms
from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import Certificates, ClusterState
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.io.cluster_ca import CustomerCas
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.hsm_steps import HsmDeletion
from hsmctl.host.rules.client_check import UNCONFIGURED, ClientConfiguration, Component, ConfiguredCluster
from hsmctl.initialization.leftovers import GroupLeftovers
from hsmctl.initialization.rules.host_use import OtherUse, addresses_must_be_of_cluster, are_abandoned, sign_of_use
from hsmctl.initialization.up_hosts import UpHosts
from hsmctl.screens.frame.command_form import typed_values
from hsmctl.state.rules.open_problems import unclosed_problems

BACKUP = "backup-q2w3e4r5t6y"
RESTORE = ("cluster", "up", "copy", "--from-backup", BACKUP)
OTHER = ("10.0.0.5",)
FREE = (UNCONFIGURED,)
WITH_HOSTS = replace(CONTEXT, clients=tuple(ClientEntry(name=name, host=name) for name in ("app1", "app2", "app3")))


class Region(EmptyRegion):
    """Three client hosts, each with files of its own."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.outside = {}
        self.consoles = MemoryConsoles(self.plane.hsms, "app1", "app2", "app3")
        self.clients.hosts = dict.fromkeys(self.consoles.names(), FREE)
        look = self.clients.inspect

        def look_at_own_files(host: str):
            state = look(host)
            components = tuple(replace(component, path=f"/{host}{component.path}") for component in state.components)
            return replace(state, components=components)

        self.clients.inspect = look_at_own_files

    def stand_in(self, connection) -> None:
        super().stand_in(connection)
        connection.outside.update(self.outside)

    def addresses(self) -> tuple[str, ...]:
        return tuple(hsm.address for cluster in self.plane.held.values() for hsm in cluster.hsms)

    def planned_hosts(self, *words: str, context=CONTEXT) -> set[str]:
        plan = self.run(*words, "--dry-run", "-o", "json", context=context)
        assert plan.code == 0, plan.out + plan.err
        steps = plan.document["data"]["steps"]
        return {step["says"].split()[-1] for step in steps if step["action"].startswith("set-up-")}

    def add_file(self, host: str, configuration: ClientConfiguration | None, *, own_tool: bool = False) -> None:
        """Give a host one more configuration file."""
        look = self.clients.inspect
        added = Component(name="pkcs11", path="/etc/second.cfg", configuration=configuration, own_tool=own_tool)

        def look_with_file(name: str):
            state = look(name)
            if name != host:
                return state
            return replace(state, components=(*state.components, added))

        self.clients.inspect = look_with_file

    def park(self) -> str:
        """Delete all HSMs as somebody else would, so that the journal knows nothing of it."""
        (cluster,) = self.plane.held.values()
        self.plane.held[cluster.cluster_id] = replace(cluster, hsms=(), security_group="sg-0c")
        return cluster.cluster_id


@pytest.fixture
def region(tmp_path: Path) -> Region:
    return Region(tmp_path)


@pytest.fixture
def original(region: Region) -> Region:
    """A complete cluster that app1 serves, and its backup."""
    context = replace(WITH_HOSTS, cluster={"orders": ClusterEntry(clients=("app1",))})
    assert region.run(*UP, context=context).code == 0
    (name,) = region.plane.held
    region.plane.backup_list = (replace(region.plane.backup_list[0], cluster_id=name, mode="NON_FIPS"),)
    return region


def test_every_free_host_is_set_up_and_one_of_another_cluster_is_named(region: Region) -> None:
    region.clients.hosts["app3"] = OTHER
    ran = region.run(*UP)
    assert ran.code == 0
    assert "app3 is not set up: it is configured for another cluster" in ran.err
    assert region.clients.hosts == {"app1": region.addresses(), "app2": region.addresses(), "app3": OTHER}
    assert "nothing to change" in region.run(*UP).out


def second_file(cluster_id: str = "", addresses: tuple[str, ...] = ()) -> ClientConfiguration:
    return ClientConfiguration(clusters=(ConfiguredCluster(cluster_id=cluster_id, addresses=addresses, ca_file="/ca"),))


def test_a_further_host_that_may_be_in_use_is_left_alone(region: Region) -> None:
    region.add_file("app2", None, own_tool=True)
    region.add_file("app3", second_file(addresses=FREE))
    assert region.planned_hosts(*UP) == {"app1", "app3"}
    region.add_file("app3", second_file(addresses=OTHER))
    assert region.planned_hosts(*UP) == {"app1"}


def test_a_host_that_the_context_gives_to_another_cluster_is_left_alone(region: Region) -> None:
    tables = {"billing": ClusterEntry(clients=("app2",))}
    assert region.planned_hosts(*UP, context=replace(WITH_HOSTS, cluster=tables)) == {"app1", "app3"}
    tables["orders"] = ClusterEntry(clients=("app1", "app2"))
    assert region.planned_hosts(*UP, context=replace(WITH_HOSTS, cluster=tables)) == {"app1", "app2"}


def test_the_same_address_with_another_ca_may_be_another_cluster(region: Region) -> None:
    cluster = world.three_hsms()
    assert sign_of_use(region.clients.inspect("app2"), cluster, has_other_ca=True) == ""
    region.clients.hosts["app2"] = (cluster.hsms[0].address,)
    assert sign_of_use(region.clients.inspect("app2"), cluster, has_other_ca=False) == ""
    assert "another CA" in sign_of_use(region.clients.inspect("app2"), cluster, has_other_ca=True)


def test_the_ca_file_of_a_second_configuration_is_not_replaced_unasked(region: Region) -> None:
    region.add_file("app1", second_file("cluster-other"))
    assert "app1" in region.planned_hosts(*UP)
    region.clients.ca = "another CA"
    assert "another cluster needs /ca on app1" in region.run(*UP).err
    assert region.plane.held == {}
    assert "app1" in region.planned_hosts(*UP, "--switch-client", "it is gone")


def test_a_host_that_does_not_answer_is_set_up_by_the_next_run(region: Region) -> None:
    region.clients.errors["app2"] = Unreachable("app2", "timed out")
    assert "app2 is not set up: it cannot be read" in region.run(*UP).err
    region.clients.errors.clear()
    assert region.planned_hosts(*UP) == {"app2"}


def test_a_further_host_that_fails_or_was_taken_leaves_no_operation_open(region: Region) -> None:
    configure = region.clients.configure

    def failing(host: str, component: str, options) -> None:
        region.clients.hosts["app3"] = OTHER
        if host == "app2":
            raise Denied("app2", "sudo asks for a password")
        configure(host, component, options)

    region.clients.configure = failing
    ran = region.run(*UP)
    assert ran.code == 6
    assert "app2 is not set up" in ran.err
    assert region.clients.hosts["app3"] == OTHER
    assert [operation.state for operation in region.hsmctl().operations.all()] == ["finished"]


def test_the_ca_is_written_before_the_configure_tool_runs(region: Region) -> None:
    progress = region.run(*UP).err
    assert progress.index("writing /ca on app1") < progress.index("running configure-cli on app1")


@pytest.mark.parametrize("availability_check", [True, False])
def test_one_hsm_ends_and_the_availability_check_stays(region: Region, availability_check: bool) -> None:
    region.clients.check = availability_check
    ran = region.run(*UP, "--hsms", "1")
    assert ran.code == 0
    assert ("keys were not checked" in ran.err) == availability_check
    assert region.clients.check is availability_check


def test_the_hosts_of_a_parked_cluster_are_its_own(region: Region) -> None:
    region.run(*UP)
    region.park()
    assert region.planned_hosts(*UP) == {"app1", "app2", "app3"}
    region.clients.ca = ""
    assert "app1 is configured for another cluster" in region.run(*UP).err


def test_what_was_wrong_with_a_host_before_its_setup_is_closed(region: Region) -> None:
    region.run(*UP)
    (cluster_id,) = region.plane.held

    def problems() -> list[str]:
        """A cluster in memory has no real certificate, so no CA is ever its own."""
        found = unclosed_problems(region.history.memory(cluster_id).observations)
        return [problem.finding.says for problem in found if "is not the cluster's CA" not in problem.finding.says]

    region.clients.hosts["app1"] = FREE
    region.run("client", "check", "app1")
    assert problems()
    assert region.run(*UP).code == 0
    assert problems() == []


def test_outdated_addresses_are_a_clusters_own_only_if_no_other_can_be_meant() -> None:
    running = replace(world.three_hsms(), cluster_id="cluster-other")
    parked = replace(world.three_hsms(), hsms=())
    use = OtherUse(addresses=OTHER)
    assert addresses_must_be_of_cluster(use, parked, [running])
    assert not addresses_must_be_of_cluster(use, parked, [replace(running, hsms=())])
    assert not addresses_must_be_of_cluster(OtherUse(addresses=(running.hsms[0].address,)), parked, [running])
    assert not addresses_must_be_of_cluster(OtherUse(("cluster-other",), OTHER), parked, [])
    for cluster in (
        running,
        replace(parked, source_backup_id=BACKUP),
        replace(parked, state=ClusterState.UNINITIALIZED),
    ):
        assert not addresses_must_be_of_cluster(use, cluster, [])


def test_a_restore_takes_only_free_hosts_unless_it_is_asked(original: Region) -> None:
    assert original.planned_hosts(*RESTORE) == {"app2", "app3"}
    original.clients.hosts.update(app2=original.addresses(), app3=original.addresses())
    assert "app1 is configured for another cluster" in original.run(*RESTORE, "--confirm", "copy").err
    assert len(original.plane.held) == 1
    switch = (*RESTORE, "--switch-client", "the original is lost")
    assert original.planned_hosts(*switch) == {"app1"}
    listed = replace(WITH_HOSTS, cluster={"copy": ClusterEntry(clients=("app2", "app3"))})
    assert original.planned_hosts(*switch, context=listed) == {"app2", "app3"}


def test_a_host_is_switched_also_for_a_reason_that_is_given_with_the_confirmation(region: Region) -> None:
    region.clients.hosts = dict.fromkeys(region.clients.hosts, ("10.9.9.9",))
    connection = region.hsmctl(context=CONTEXT, folder=region.folder)
    region.stand_in(connection)
    form = forms.form(("cluster", "up"))
    plan = forms.fill(connection, form, typed_values(form, shlex.join(UP[2:-2]))).plan
    list(
        connection.operations.apply(plan.with_waivers({"--switch-client": "gone"}), playbook_of(connection, plan.noun))
    )
    assert region.clients.hosts["app1"] == region.addresses()


def test_a_restore_has_the_mode_of_its_backup_and_creates_no_user(original: Region) -> None:
    plan = original.run(*RESTORE, "--dry-run", context=replace(CONTEXT, subnets={})).out
    assert "NON_FIPS) in 3 subnets" in plan
    assert not any(words in plan for words in ("unless it exists", "save a new password", "CSR"))


def test_a_restore_needs_the_old_password_and_a_free_name(original: Region) -> None:
    own = replace(CONTEXT, password=Source(SourceKind.SECRETS_MANAGER, ("hsm/{cluster}/app",)))
    assert "no password of app is stored" in original.run(*RESTORE, "--confirm", "copy", context=own).err
    assert f"was not restored from {BACKUP}" in original.run(*UP, "--from-backup", BACKUP).err
    assert len(original.plane.held) == 1


def test_a_restore_needs_the_passwords_of_further_crypto_users_too(original: Region) -> None:
    passwords = {**CONTEXT.passwords, "billing": Source(SourceKind.SECRETS_MANAGER, ("hsm/{cluster}/billing",))}
    context = replace(CONTEXT, crypto_users=("billing",), passwords=passwords)
    assert "no password of billing is stored" in original.run(*RESTORE, "--confirm", "copy", context=context).err
    assert len(original.plane.held) == 1


def test_a_restored_cluster_is_checked_with_the_password_of_its_original(original: Region) -> None:
    """The HSMs in memory are those of one cluster, so that one stands for the copy of a cluster that is gone."""
    (cluster,) = original.plane.held.values()
    original.plane.held[cluster.cluster_id] = replace(cluster, source_backup_id=BACKUP)
    original.plane.backup_list = (replace(original.plane.backup_list[0], cluster_id="cluster-g2o3n4e5g6o"),)
    sections = {"cluster-g2o3n4e5g6o": ClusterEntry(password=CONTEXT.password)}
    context = replace(WITH_HOSTS, password=Source(SourceKind.SECRETS_MANAGER, ("hsm/other",)), cluster=sections)
    ran = original.run(*UP[:3], "--from-backup", BACKUP, "--hsms", "4", "--confirm", "orders", context=context)
    assert ran.code == 0, ran.err
    assert "config set cluster.orders.password secretsmanager:hsm/app" in ran.err


def test_a_restore_without_a_further_crypto_user_is_finished_but_not_called_complete(original: Region) -> None:
    (cluster,) = original.plane.held.values()
    original.plane.held[cluster.cluster_id] = replace(cluster, source_backup_id=BACKUP)
    words = ("cluster", "up", "orders", "--from-backup", BACKUP, "--hsms", "4", "--confirm", "orders")
    ran = original.run(*words, context=replace(CONTEXT, crypto_users=("billing",)))
    assert ran.code == 6
    assert "crypto_users names billing" in ran.err
    assert "not finished" not in ran.err


def restore_with_a_newer_password(region: Region):
    """The HSMs in memory are those of one cluster, so that one stands for a copy that still lacks an HSM."""
    region.stored.secrets["hsm/app"]["AWSCURRENT"] = '{"username": "app", "password": "changed since"}'
    (cluster,) = region.plane.held.values()
    region.plane.held[cluster.cluster_id] = replace(cluster, source_backup_id=BACKUP)
    return region.run("cluster", "up", "orders", "--from-backup", BACKUP, "--hsms", "4", "--confirm", "orders")


def test_a_restore_with_a_refused_password_is_finished_and_its_advice_works(original: Region) -> None:
    ran = restore_with_a_newer_password(original)
    (name,) = original.plane.held
    change = f"user change-password app --sink secretsmanager:NAME --cluster {name}"
    assert ran.code == 6, ran.err
    assert f"hsmctl {change}" in ran.err, ran.err
    assert ran.out.startswith("▲ orders")
    changed = original.run(*change.split())
    assert changed.code == 0, changed.out + changed.err


def test_a_restore_with_another_problem_too_stays_open(original: Region) -> None:
    hsms = original.consoles.cluster.users
    for users in hsms.values():
        users["admin2"] = replace(users["admin2"], failures=5)
    assert "did not pass" in restore_with_a_newer_password(original).err


def test_a_restore_buys_no_hsm_with_the_ca_of_another_cluster(original: Region) -> None:
    def ends(pem: str, cluster):
        if cluster.cluster_id:
            raise Conflict("not the cluster's CA")
        return world.NOW

    original.outside[CustomerCas] = SimpleNamespace(expires_at=ends)
    addresses = original.addresses()
    assert "--trust-anchor FILE" in original.run(*RESTORE, "--confirm", "copy").err
    assert (len(original.plane.held), original.addresses()) == (2, addresses)


@pytest.mark.parametrize(("is_ca_known", "code"), [(True, 0), (False, 5)])
def test_a_wrong_trust_anchor_is_called_wrong(original: Region, is_ca_known: bool, code: int) -> None:
    wrong = original.folder / "wrong.pem"
    wrong.write_text(root("wrong", world.NOW).pem)
    original.outside[CustomerCas] = SimpleNamespace(expires_at=lambda pem, _: is_ca_known and pem != wrong.read_text())
    ran = original.run(*UP, "--trust-anchor", str(wrong), "--dry-run")
    assert f"{wrong} is the wrong CA" in ran.out + ran.err
    assert ran.code == code


def test_the_plan_of_a_restore_says_restore(original: Region) -> None:
    assert original.run(*RESTORE, "--dry-run").out.startswith(f"restore {BACKUP} as copy with ")


def test_backup_restore_names_the_command_for_a_ready_backup(original: Region) -> None:
    assert f"cluster up NAME --from-backup {BACKUP}" in original.run("backup", "restore", BACKUP).err
    assert len(original.plane.held) == 1


def test_a_deletion_names_the_backup_that_a_restored_cluster_needs(original: Region) -> None:
    name = original.park()
    restored = "cluster-restored234"
    held = original.plane.held
    held[restored] = replace(held[name], cluster_id=restored, source_backup_id=BACKUP, tags={})
    original.outside[GroupLeftovers] = SimpleNamespace(groups_referring_to=lambda _: [])
    assert f"keep {BACKUP} for {restored}" in original.run("cluster", "delete", name, "--confirm", name[-6:]).out


def test_a_deletion_ends_with_what_is_left(original: Region) -> None:
    name = original.park()
    original.outside[GroupLeftovers] = SimpleNamespace(groups_referring_to=lambda _: ["sg-0c", "sg-0a"])
    original.clients.errors["app3"] = Unreachable("app3", "timed out")
    ran = original.run("cluster", "delete", name, "--confirm", name[-6:])
    assert ran.code == 0, ran.err
    for words in (
        f"with its keys ({BACKUP}); only to destroy the keys, for each: aws cloudhsmv2 delete-backup --backup-id ID",
        "restored copy needs it, in any region or account: aws secretsmanager delete-secret --secret-id hsm/admin",
        "aws ssm delete-parameter --name /hsm/admin2",
        "aws ec2 delete-security-group --group-id sg-0c",
        "of sg-0a that name sg-0c",
        "hsmctl client configure app1",
        "app3 was not checked",
    ):
        assert words in ran.out
    assert "app2" not in ran.out


def test_a_shared_password_is_kept_and_a_denied_read_does_not_fail_a_deletion(original: Region) -> None:
    def denied(_: str):
        raise Denied("ec2:DescribeSecurityGroups")

    name = original.park()
    original.plane.held[world.CLUSTER] = world.three_hsms()
    original.outside[GroupLeftovers] = SimpleNamespace(groups_referring_to=denied)
    ran = original.run("cluster", "delete", name, "--confirm", name[-6:])
    assert ran.code == 0
    assert "delete-secret" not in ran.out
    assert f"keep it for {world.CLUSTER}" in ran.out
    assert "not checked: ec2:DescribeSecurityGroups" in ran.out


def test_passwords_are_kept_for_a_restored_cluster_whose_settings_lack_them(original: Region) -> None:
    name = original.park()
    own_settings = {world.CLUSTER: ClusterEntry(passwords={"admin": Source(SourceKind.PROMPT)})}
    original.plane.held[world.CLUSTER] = replace(world.three_hsms(), source_backup_id=BACKUP)
    original.outside[GroupLeftovers] = SimpleNamespace(groups_referring_to=lambda _: [])
    ran = original.run(
        "cluster", "delete", name, "--confirm", name[-6:], context=replace(CONTEXT, cluster=own_settings)
    )
    assert ran.code == 0
    assert "delete-secret" not in ran.out
    assert f"keep it for {world.CLUSTER}, restored from its backup" in ran.out


def test_a_plan_says_how_to_keep_the_hosts_of_another_cluster_out_of_its_status(region: Region) -> None:
    region.clients.hosts["app2"] = OTHER
    advice = "config set cluster.orders.clients app1,app3"
    assert advice in region.run(*UP, "--dry-run", context=WITH_HOSTS).out
    listed = replace(WITH_HOSTS, cluster={"orders": ClusterEntry(clients=("app1", "app2"))})
    assert "config set" not in region.run(*UP, "--dry-run", context=listed).out


def test_advice_in_plans_and_results_names_the_chosen_context(original: Region) -> None:
    original.outside[GroupLeftovers] = SimpleNamespace(groups_referring_to=lambda _: [])
    (original.folder / "config.toml").write_text("[context.prod]\n")
    assert (
        "hsmctl client fix app1 --cluster copy --context prod" in original.run("-c", "prod", *RESTORE, "--dry-run").out
    )
    name = original.park()
    ran = original.run("-c", "prod", "cluster", "delete", name, "--confirm", name[-6:])
    assert "hsmctl client configure app1 --cluster OTHER --context prod" in ran.out


def test_a_host_with_several_clusters_is_never_switched(region: Region) -> None:
    look = region.clients.inspect
    several = ClientConfiguration(
        clusters=tuple(ConfiguredCluster(cluster_id=name) for name in ("cluster-a", "cluster-b"))
    )

    def with_two_clusters(host: str):
        state = look(host)
        return replace(state, components=tuple(replace(part, configuration=several) for part in state.components))

    region.clients.inspect = with_two_clusters
    assert "app1 is configured for another cluster" in region.run(*UP, "--switch-client", "a test").err
    assert not region.plane.held


@pytest.mark.parametrize("is_named", [True, False])
def test_a_deletion_names_only_hosts_with_addresses_that_the_cluster_had(original: Region, is_named: bool) -> None:
    address = original.addresses()[0]
    name = original.park()
    deletion = HsmDeletion(hsm="hsm-a", zone=world.ZONES[0], keep=0, address=address)
    step = Step(action="delete-hsm", says="delete hsm-a", inputs=deletion.stored())
    connection = original.hsmctl(folder=original.folder)
    plan = replace(
        connection.plan("cluster", "remove", None, (step,)), cluster_id=name if is_named else "cluster-other"
    )
    list(connection.operations.apply(plan, Playbook(actions={"delete-hsm": stand_in(lambda *_: (yield from ()))})))
    ran = original.run("cluster", "delete", name, "--confirm", name[-6:])
    assert ran.code == 0
    assert ("app1 still has its addresses" in ran.out) == is_named
    assert ("app1" in ran.out) == is_named


@pytest.mark.parametrize(
    ("state", "cidr", "has_other_ca", "is_free"),
    [
        (ClusterState.DELETED, "10.0.0.0/24", False, True),
        (ClusterState.DELETED, "10.0.1.0/24", False, False),
        (ClusterState.DELETED, "10.0.0.0/24", True, False),
        (ClusterState.ACTIVE, "10.0.0.0/24", False, False),
    ],
)
def test_a_restore_gets_a_host_with_a_deleted_clusters_addresses(original: Region, state, cidr, has_other_ca, is_free):
    cluster_id = original.park()
    certificates = Certificates(cluster="issued")
    original.plane.held[cluster_id] = replace(original.plane.held[cluster_id], state=state, certificates=certificates)
    original.clients.hosts["app1"] = OTHER
    original.outside[AwsClusterPlacement] = SimpleNamespace(subnets=lambda _: [SimpleNamespace(cidr=cidr)])
    original.outside[CustomerCas] = SimpleNamespace(expires_at=lambda *_: None if has_other_ca else world.NOW)
    restored = replace(world.three_hsms(), cluster_id="cluster-restored", source_backup_id=BACKUP)
    host = original.hsmctl().use(UpHosts).assess_host(original.clients.inspect("app1"), restored)
    assert bool(host.use) is not is_free


def test_a_host_name_and_an_address_that_a_parked_cluster_may_have_had_are_not_abandoned():
    assert not are_abandoned(["hsm.internal"], ["10.0.0.0/24"], [])
    assert not are_abandoned(OTHER, ["10.0.0.0/24"], [replace(world.three_hsms(), hsms=())])


def test_a_free_host_that_the_context_gives_to_another_cluster_is_left_alone(region: Region) -> None:
    context = replace(WITH_HOSTS, cluster={"billing": ClusterEntry(clients=("app2",))})
    assert region.planned_hosts(*UP, context=context) == {"app1", "app3"}
