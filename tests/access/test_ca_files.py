"""Installing one cluster's CA on a host never takes another cluster's away."""

import subprocess
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.initialization.certificates import root
from support.world import CLUSTER, NOW, World, three_hsms

from hsmctl.aws.cluster import Certificates, ClusterState
from hsmctl.base.errors import ExitCode
from hsmctl.host.io.client_setup import follow_links
from hsmctl.host.rules.client_check import ClientConfiguration, ClientState, Component, ConfiguredCluster

OTHER = "cluster-b2b3c4d5e6f"
OUR_CA = root("ours", NOW)
THEIR_CA = root("theirs", NOW)
OURS = ConfiguredCluster(cluster_id=CLUSTER, addresses=tuple(hsm.address for hsm in three_hsms().hsms), ca_file="/ca")
THEIRS = ConfiguredCluster(cluster_id=OTHER, addresses=("10.9.9.9",), ca_file="/ca")


class SharedHost(World):
    def __init__(self, folder, entries, files):
        super().__init__()
        self.folder = folder
        self.entries = entries
        self.files = files
        self.links = {}
        self.plane.held[CLUSTER] = replace(three_hsms(), certificates=certificates_of(OUR_CA))
        other_hsm = replace(three_hsms().hsms[0], hsm_id="hsm-zzzzzzzzzzz", address="10.9.9.9")
        other = replace(three_hsms(), cluster_id=OTHER, hsms=(other_hsm,), tags={})
        self.plane.held[OTHER] = replace(other, certificates=certificates_of(THEIR_CA))
        self.clients.inspect = self.inspect
        self.clients.install_ca = lambda _, path, pem: self.files.update({path: pem})
        (folder / "ca.pem").write_text(OUR_CA.pem)

    def inspect(self, host):
        component = Component(name="cli", path="/cli.cfg", configuration=ClientConfiguration(clusters=self.entries))
        return ClientState(host=host, components=(component,), ca_files=dict(self.files), ca_links=self.links, time=NOW)

    def run(self, verb, *words):
        options = ("--cluster", CLUSTER, "--ca", f"{self.folder}/ca.pem", *words)
        return hsmctl(self, "client", verb, "app1", *options, folder=self.folder)


def certificates_of(ca):
    return Certificates(cluster=ca.below("cluster", NOW, ca=False).pem)


def test_a_file_of_another_cluster_is_spared(tmp_path):
    host = SharedHost(tmp_path, (OURS, replace(THEIRS, ca_file="/other")), {"/ca": "", "/other": THEIR_CA.pem})
    assert host.run("install-ca").code == ExitCode.OK
    assert host.files == {"/ca": OUR_CA.pem, "/other": THEIR_CA.pem}


@pytest.mark.parametrize("verb", ["install-ca", "fix", "add"])
@pytest.mark.parametrize("other_id", [OTHER, "cluster-elsewhere23"])
def test_a_file_that_two_clusters_share_is_not_replaced(tmp_path, verb, other_id):
    theirs = replace(THEIRS, cluster_id=other_id, addresses=())
    ran = SharedHost(tmp_path, (OURS, theirs), {"/ca": THEIR_CA.pem}).run(verb, "--dry-run")
    assert ran.code == ExitCode.CONFLICT
    assert f"uses it for {other_id}" in ran.out + ran.err


@pytest.mark.parametrize("verb", ["install-ca", "fix", "add"])
@pytest.mark.parametrize("installed", [OUR_CA.pem, ""], ids=["in the login's folder", "elsewhere"])
def test_a_relative_path_is_reported_and_replaced(tmp_path, verb, installed):
    host = SharedHost(tmp_path, (replace(OURS, ca_file="ca.crt"),), {"ca.crt": installed})
    assert "ca.crt is relative" in hsmctl(host, "client", "check", "app1", "--cluster", CLUSTER).out
    assert f"--hsm-ca-cert /customerCA-{CLUSTER}.crt" in host.run(verb, "--dry-run", "-o", "wide").out


class LocalShell:
    def run(self, command, given):
        return subprocess.run(command, input=given, capture_output=True, check=True)


@pytest.mark.parametrize(
    ("ours", "theirs", "code"),
    [
        ("file", "link", ExitCode.CONFLICT),
        ("link", "second link", ExitCode.CONFLICT),
        ("folder/file", "file", ExitCode.CONFLICT),
        ("link", "file", ExitCode.OK),
    ],
)
def test_a_file_that_another_cluster_reaches_through_a_link_is_not_replaced(tmp_path, ours, theirs, code):
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("file")
    (tmp_path / "second link").symlink_to(tmp_path / "link")
    (tmp_path / "folder").symlink_to(".")
    entries = (replace(OURS, ca_file=f"{tmp_path}/{ours}"), replace(THEIRS, ca_file=f"{tmp_path}/{theirs}"))
    host = SharedHost(tmp_path, entries, {entry.ca_file: THEIR_CA.pem for entry in entries})
    host.links = follow_links(LocalShell(), list(host.files))
    assert host.run("install-ca").code == code


def test_a_host_of_another_cluster_gets_the_ca_only_with_the_addresses(tmp_path):
    host = SharedHost(tmp_path, (replace(THEIRS, cluster_id=""),), {"/ca": THEIR_CA.pem})
    assert "hsmctl client configure app1" in host.run("install-ca").err
    assert f"app1 serves {OTHER} now" in host.run("fix", "--dry-run").out


@pytest.mark.parametrize(("their_ca", "installed"), [(OUR_CA, OUR_CA.pem), (THEIR_CA, "")], ids=["a clone", "no file"])
def test_a_shared_file_is_written_if_the_other_cluster_loses_nothing(tmp_path, their_ca, installed):
    host = SharedHost(tmp_path, (OURS, THEIRS), {"/ca": installed})
    host.plane.held[OTHER] = replace(host.plane.held[OTHER], certificates=certificates_of(their_ca))
    assert host.run("install-ca").code == ExitCode.OK


def test_the_ca_of_a_deleted_cluster_is_replaced(tmp_path):
    host = SharedHost(tmp_path, (THEIRS,), {"/ca": THEIR_CA.pem})
    host.plane.held[OTHER] = replace(host.plane.held[OTHER], state=ClusterState.DELETED, hsms=())
    assert host.run("install-ca").code == ExitCode.OK


def test_the_file_is_read_again_before_it_is_written(tmp_path):
    host = SharedHost(tmp_path, (OURS, THEIRS), {"/ca": ""})
    append = host.journal.append

    def install_other_ca(kind, fields):
        append(kind, fields)
        host.files["/ca"] = host.files["/ca"] or THEIR_CA.pem

    host.journal.append = install_other_ca
    assert "cannot replace /ca" in host.run("install-ca").err
    assert host.files["/ca"] == THEIR_CA.pem


def test_a_wrong_ca_is_called_by_its_file(tmp_path):
    host = SharedHost(tmp_path, (OURS,), {"/ca": ""})
    (tmp_path / "ca.pem").write_text(THEIR_CA.pem)
    assert "ca.pem is not the cluster's CA" in host.run("install-ca").err
