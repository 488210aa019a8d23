"""What `cluster up` keeps, refuses and reports of a cluster and a host that exist already."""

from dataclasses import replace

import pytest
from support.changes.meanwhile import Pause, interrupt
from support.changes.scenes import run
from support.initialization import certificates
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion, Killed
from support.world import NOW

from hsmctl.aws.cluster import Certificates
from hsmctl.change.operations import lock_account
from hsmctl.cluster.io.cluster_ca import CustomerCas
from hsmctl.host.rules.client_check import ClientConfiguration, Component, ConfiguredCluster
from hsmctl.initialization.up_hosts import UpHosts
from hsmctl.state.rules.initialization import ANCHOR

FIRST_CA = certificates.root("ca", NOW, days=(-1, 30))
RENEWED_CA = certificates.root("ca", NOW, FIRST_CA.key)
GROW = (*UP, "--hsms", "4")


class RegionWithCa(EmptyRegion):
    def stand_in(self, connection):
        super().stand_in(connection)
        connection.outside[CustomerCas] = CustomerCas(None)


@pytest.fixture
def region(tmp_path):
    """A complete cluster, which FIRST_CA has signed."""
    region = RegionWithCa(tmp_path)
    assert region.run(*UP).code == 0
    (cluster,) = region.plane.held.values()
    signed = Certificates(cluster=FIRST_CA.below("cluster", NOW, ca=False).pem)
    region.plane.held[cluster.cluster_id] = replace(
        cluster, certificates=signed, backup_retention_days=90, network_type="IPV4"
    )
    region.hsmctl().initializations.keep(cluster.cluster_id, {ANCHOR: FIRST_CA.pem})
    region.clients.ca = FIRST_CA.pem
    return region


def test_a_host_keeps_a_renewed_ca(region):
    region.clients.ca = RENEWED_CA.pem
    ran = region.run(*GROW)
    assert ran.code == 0, ran.err
    assert region.clients.ca == RENEWED_CA.pem


def test_a_renewed_ca_in_the_context_is_installed(region):
    path = region.folder / "renewed.pem"
    path.write_text(RENEWED_CA.pem)
    ran = region.run(*GROW, context=replace(CONTEXT, customer_ca=path))
    assert ran.code == 0, ran.err
    assert region.clients.ca == RENEWED_CA.pem


def test_a_ca_file_that_another_cluster_needs_by_now_is_replaced_only_with_a_reason(tmp_path):
    region = EmptyRegion(tmp_path)
    region.clients.ca = "another CA"
    entry = ConfiguredCluster(cluster_id="cluster-other", ca_file="/ca")
    configuration = ClientConfiguration(clusters=(entry,))
    side_file = Component(name="pkcs11", path="/etc/second.cfg", configuration=configuration, own_tool=False)
    inspect = region.clients.inspect

    def with_side_file_after_planning(host):
        state = inspect(host)
        return replace(state, components=(*state.components, side_file)) if region.plane.held else state

    region.clients.inspect = with_side_file_after_planning
    assert "another cluster needs /ca on app1" in region.run(*UP).err
    assert region.clients.ca == "another CA"
    ran = region.run(*UP, "--switch-client", "it is gone")
    assert ran.code == 0, ran.err


def test_a_crypto_user_that_an_hsm_lacks_is_not_called_complete(region):
    del region.plane.hsms.users["first"]["app"]
    ran = region.run(*UP)
    assert ran.code == 5
    assert "user repair app" in ran.err


def test_an_admin_is_not_taken_for_the_crypto_user(region):
    region.plane.hsms.each(lambda users: users.update(app=users["admin2"]))
    ran = region.run(*UP)
    assert ran.code == 5
    assert "user repair" not in ran.err


def test_options_that_an_existing_cluster_does_not_get_are_named(region):
    assert "not applied" not in region.run(*UP, "--retention", "90", "--tag", "Name=orders").err
    options = "--subnet subnet-x --type hsm1.medium --network-type dualstack --retention 365 --tag team=pay"
    ran = region.run(*UP, *options.split())
    assert ran.code == 0
    assert "not applied: --subnet, --type, --network-type, --retention, --tag" in ran.err


@pytest.mark.parametrize("own_tool", [False, True])
def test_a_ca_file_that_serves_a_second_cluster_too_is_not_renewed(region, own_tool):
    bundle = FIRST_CA.pem + certificates.root("other", NOW).pem
    region.clients.ca = bundle
    state = region.clients.inspect("app1")
    (cluster,) = region.plane.held.values()
    own_entry = replace(state.components[0].configuration.clusters[0], cluster_id=cluster.cluster_id)
    entries = (own_entry, ConfiguredCluster(cluster_id="cluster-other", ca_file="/ca"))
    second = replace(state.components[1], configuration=ClientConfiguration(clusters=entries), own_tool=own_tool)
    state = replace(state, components=(state.components[0], second))
    hosts = region.hsmctl().use(UpHosts)
    assert hosts.outdated_ca_files(state, cluster, RENEWED_CA.pem) == []
    assert hosts.outdated_ca_files(state, replace(cluster, hsms=()), RENEWED_CA.pem) == ["/ca"]


def test_a_renewed_ca_that_only_a_host_has_is_not_written_to_the_context(region):
    region.clients.ca = RENEWED_CA.pem
    path = region.folder / "ca.pem"
    assert region.run(*UP, context=replace(CONTEXT, customer_ca=path)).code == 0
    assert path.read_text() == FIRST_CA.pem


def test_another_ca_in_the_context_is_no_renewal(region):
    path = region.folder / "other.pem"
    path.write_text(certificates.root("ca", NOW).pem)
    assert "is a different CA" in region.run(*GROW, context=replace(CONTEXT, customer_ca=path)).err


def test_an_operation_stays_open_until_a_plan_with_other_options_is_confirmed(region):
    region.journal.left = 8
    with pytest.raises(Killed):
        region.run(*GROW)
    open_operations = region.run("operation", "list", "-o", "name").out
    assert region.run("cluster", "up", "orders", "--hsms", "5").code == 2
    assert region.run(*GROW, "--mode", "non_fips").code == 5
    assert region.run("operation", "list", "-o", "name").out == open_operations
    assert region.run(*UP, "--hsms", "5").code == 0
    assert region.run("operation", "list", "-o", "name").out == ""


def test_an_operation_that_goes_on_during_the_prompt_is_not_replaced(region):
    def grow_until(records):
        region.journal.left = records
        with pytest.raises(Killed):
            region.run(*GROW)

    grow_until(8)
    region.context = CONTEXT
    ran = run(region, "cluster up orders --hsms 5 --confirm orders", Pause(lambda: grow_until(4)))
    assert "was resumed meanwhile" in ran.err


def interrupt_growth(region):
    region.journal.left = 8
    with pytest.raises(Killed):
        region.run(*GROW)
    return region.hsmctl().operations.all()[-1]


def test_a_dry_run_with_other_options_is_not_blocked_by_the_operation_that_it_would_replace(region):
    operation = interrupt_growth(region)
    ran = region.run(*UP, "--hsms", "5", "--dry-run")
    assert ran.code == 0, ran.out
    assert f"replaces the interrupted operation {operation.operation_id}" in ran.err
    assert region.hsmctl().operations.all()[-1] == operation


def test_a_dry_run_with_the_same_options_advises_resuming(region):
    operation = interrupt_growth(region)
    assert f"operation resume {operation.operation_id}" in region.run(*GROW, "--dry-run").out


def test_a_dry_run_is_blocked_by_a_running_operation(region):
    plan = interrupt_growth(region).plan
    with region.hsmctl(CONTEXT, folder=region.folder).locks.hold(plan.target, lock_account(plan)):
        assert "wait until it has finished" in region.run(*UP, "--hsms", "5", "--dry-run").out


def test_a_dry_run_is_blocked_by_an_operation_that_may_have_ordered_an_hsm(region):
    region.context = CONTEXT
    interrupt(region, " ".join(GROW), "step-done")
    assert "another operation is open" in region.run(*UP, "--hsms", "5", "--dry-run").out


def test_a_dry_run_passes_over_an_outdated_operation_and_leaves_it_open(region):
    operation = interrupt_growth(region)
    region.plane.held.clear()
    assert "replaces the interrupted operation" in region.run(*GROW, "--dry-run").err
    assert region.hsmctl().operations.all()[-1] == operation


def test_a_user_whose_coverage_is_not_reported_is_not_refused(region):
    users = tuple(replace(user, coverage="unknown") for user in region.plane.hsms.listing())
    region.plane.hsms.listing = lambda: users
    ran = region.run(*UP)
    assert ran.code == 0, ran.err


def test_a_reason_to_switch_is_not_applied_to_a_host_that_serves_the_cluster_already(region):
    configuration = ClientConfiguration(clusters=(ConfiguredCluster(cluster_id="cluster-other", ca_file="/ca"),))
    side_file = Component(name="pkcs11", path="/etc/second.cfg", configuration=configuration, own_tool=False)
    inspect = region.clients.inspect
    region.clients.inspect = lambda host: replace(inspect(host), components=(*inspect(host).components, side_file))
    region.context = CONTEXT
    other_ca = certificates.root("other", NOW).pem
    pause = Pause(lambda: setattr(region.clients, "ca", other_ca))
    assert "another cluster needs /ca" in run(region, " ".join(GROW) + " --switch-client spare", pause).err
    assert region.clients.ca == other_ca
