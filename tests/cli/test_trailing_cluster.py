"""Verbs that take several names also take one name and its cluster."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.key.key_token import TokenWorld
from support.world import CLUSTER, World, aws_context

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import ClientEntry

OTHER = "cluster-b3c4d5e6f7g"


def add_cluster(world, name):
    world.plane.held[OTHER] = replace(world.plane.held[CLUSTER], cluster_id=OTHER, hsms=(), tags={"Name": name})


def plan(world, line):
    clients = tuple(ClientEntry(name=name, host=f"{name}.internal") for name in ("app1", "app2"))
    return hsmctl(world, "client", *line.split(), "--dry-run", context=replace(aws_context(), clients=clients))


@pytest.mark.parametrize("verb", ["configure", "fix"])
@pytest.mark.parametrize("cluster", [CLUSTER, "lab"])
def test_a_host_and_its_cluster(verb, cluster):
    world = World()
    add_cluster(world, "staging")
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], hsms=world.plane.held[CLUSTER].hsms[:2])
    ran = plan(world, f"{verb} app1 {cluster}")
    assert ran.code == ExitCode.OK, ran.err
    assert ran == plan(world, f"{verb} app1 --cluster {cluster}")


def test_the_name_of_a_host_and_of_a_cluster_means_the_host():
    world = World()
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], tags={"Name": "app2"})
    assert plan(world, "configure app1 app2") == plan(world, f"configure app1 app2 --cluster {CLUSTER}")


class TwoClusters(TokenWorld):
    """alpha is the token of the cluster `lab`, beta that of `staging`."""

    def __init__(self, folder):
        super().__init__(folder)
        add_cluster(self, "staging")
        alpha, beta = self.context.tokens
        self.context = replace(self.context, tokens=(replace(alpha, cluster=CLUSTER), replace(beta, cluster=OTHER)))

    def hsmctl(self, *arguments, **named):
        connection = super().hsmctl(*arguments, **named)
        connection.aws = self.aws
        return connection


def test_a_key_and_its_cluster(tmp_path):
    world = TwoClusters(tmp_path)

    def exported(line):
        ran = world.run("key", "export", *line.split())
        assert ran.code == ExitCode.OK, ran.err
        return ran.out

    with world.real.stack:
        for token, label in (("alpha", "signer"), ("beta", "signer"), ("alpha", "lab")):
            world.ok("key", "generate", "ec", "--label", label, "--on", token)
        assert exported(f"signer {CLUSTER}") == exported("signer --on alpha")
        assert exported("signer staging") == exported("signer --on beta")
        assert exported("signer staging --on beta") == exported("signer --on beta")
        assert exported("lab lab --on alpha") == exported("lab --on alpha")
        assert exported("signer lab --on alpha") == exported("signer --on alpha") + exported("lab --on alpha")
        assert "no key mistyped" in world.run("key", "export", "signer", "mistyped", "--on", "alpha").err
