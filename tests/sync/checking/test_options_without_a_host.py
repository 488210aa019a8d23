"""With a cluster's token and no client host, the options that read the token add it to the counts."""

from dataclasses import replace

import pytest
from support.sync.cli_world import CliWorld
from support.world import CLUSTER
from support.world_faults import FAULTS

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import CliMode, ClusterEntry, TokenEntry

TOKEN = TokenEntry(name="hsm", module="/opt/cloudhsm/lib/libcloudhsm_pkcs11.so", cluster=CLUSTER)


class WithoutHost(CliWorld):
    @property
    def context(self):
        return replace(super().context, clients=(), tokens=(TOKEN,), clusters=(CLUSTER,))


class WithHostOfOtherClusters(CliWorld):
    @property
    def context(self):
        return replace(super().context, tokens=(TOKEN,), cluster={CLUSTER: ClusterEntry(clients=())})


@pytest.mark.parametrize("world", [WithoutHost, WithHostOfOtherClusters])
@pytest.mark.parametrize("options", ["--baseline {}/keys.json", "--deep --yes"])
def test_they_pass_until_the_counts_differ(world, options, tmp_path):
    scene = world(tmp_path, CliMode.SINGLE)
    line = f"sync check {options.format(tmp_path)}"
    assert scene.hsmctl(f"sync check --save-baseline {tmp_path}/keys.json").code == ExitCode.OK
    passed = scene.hsmctl(line)
    assert passed.code == ExitCode.OK
    assert "only counted" in passed.out
    FAULTS["key-missing"](scene.world)
    assert scene.hsmctl(line).code == ExitCode.NO


@pytest.mark.parametrize("demand", ["--require-keys", "--client app1"])
def test_what_needs_a_host_does_not_pass(demand, tmp_path):
    assert WithoutHost(tmp_path, CliMode.SINGLE).hsmctl(f"sync check --deep --yes {demand}").code != ExitCode.OK
