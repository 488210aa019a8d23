"""What a new user's settings, profiles and files are answered with."""

from dataclasses import replace

import pytest
from botocore.exceptions import MissingDependencyException
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.command_run import hsmctl
from support.world import ACCOUNT, CLUSTER, REGION, FakePlane, World, aws_context

from hsmctl.aws.errors import aws_errors
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.loader import read
from hsmctl.cluster.rules.client_ownership import Ownership
from hsmctl.cluster.rules.initialization import CaChoice, CaKind
from hsmctl.initialization.io.ca_choice import NamedAuthorities, make_passphrase_reader


@pytest.mark.parametrize(
    ("options", "name", "profile", "region"),
    [
        ("--profile ops@prod --region eu-west-1", "ops-prod", "ops@prod", "eu-west-1"),
        ("--profile lab", "default", "lab", None),
        ("--region eu-west-1 --context west", "west", None, "eu-west-1"),
    ],
)
def test_init_writes_a_read_only_context(tmp_path, options, name, profile, region):
    ran = hsmctl(World(), "config", "init", *options.split(), folder=tmp_path)
    assert ran.code == 0, ran.err
    context = read(tmp_path / "config.toml")[name]
    assert (context.profile, context.region, context.read_only) == (profile, region, True)


@pytest.mark.parametrize(
    "line", ["status", "cluster list", "cluster show", "backup check", f"cluster list --regions {REGION}"]
)
def test_no_clusters_names_the_region_and_the_account(line):
    ran = hsmctl(World(plane=FakePlane()), *line.split(), context=aws_context())
    assert f"in {REGION}, account {ACCOUNT}" in ran.out + ran.err


@pytest.mark.parametrize("line", ["status", "sync check --via control"])
def test_a_table_of_no_cluster_is_mentioned(line):
    context = replace(aws_context(), cluster={"Typo": ClusterEntry(), CLUSTER: ClusterEntry()})
    ran = hsmctl(World(), *line.split(), context=context)
    assert "the section cluster.Typo matches no cluster" in ran.err
    assert ran.err.count("matches no cluster") == 1


def test_a_profile_of_aws_login_gets_the_command_for_this_installation():
    with pytest.raises(UsageError) as caught, aws_errors("AWS sign-in"):
        raise MissingDependencyException(msg="awscrt")
    assert "-m pip install 'botocore[crt]==" in caught.value.hint


def test_a_ca_key_without_a_passphrase_is_not_asked_for_one(tmp_path):
    key = ec.generate_private_key(ec.SECP256R1())
    (tmp_path / "ca.key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    with pytest.raises(Conflict, match="not encrypted"):
        make_passphrase_reader(lambda _: pytest.fail("asked"))(CaChoice(ca=CaKind.FILE, key=str(tmp_path / "ca.key")))
    with pytest.raises(Conflict, match="not encrypted"):  # as the plan of cluster up does
        World().hsmctl(folder=tmp_path).use(NamedAuthorities).open(
            CaChoice(ca=CaKind.FILE, key=str(tmp_path / "ca.key"))
        )


def test_updates_of_addresses_leave_out_a_tunnel():
    clients = World().clients
    clients.cluster_id = CLUSTER
    clients.hosts["app1"] = ("127.0.0.1",)
    owners = Ownership(current={}, former={})
    assert owners.entries(clients.inspect("app2"), CLUSTER)
    assert not owners.entries(clients.inspect("app1"), CLUSTER)


def test_init_writes_nothing_for_an_invalid_region(tmp_path):
    assert "not an AWS region" in hsmctl(World(), "config", "init", "--region", "x y", folder=tmp_path).err
    assert not (tmp_path / "config.toml").exists()
