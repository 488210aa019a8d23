"""What `cluster up` keeps, refuses and reports of a cluster and a host that exist already."""

from dataclasses import replace

import pytest
from support.initialization import certificates
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion
from support.world import NOW

from hsmctl.aws.cluster import Certificates
from hsmctl.cluster.io.cluster_ca import CustomerCas
from hsmctl.host.rules.client_check import ClientConfiguration, Component, ConfiguredCluster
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
