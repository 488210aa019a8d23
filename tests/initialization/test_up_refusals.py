"""`cluster up` and `cluster init` refuse options, files and states that would stop them halfway."""

from contextlib import nullcontext
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.initialization.certificates import root
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion
from support.initialization.initialization_world import REQUEST, with_hsm
from support.world import CLUSTER, NOW, World, aws_context

from hsmctl.aws.cluster import Certificates, ClusterState, HsmState
from hsmctl.base.errors import ExitCode, PinRefused
from hsmctl.base.settings import ContextKind

ON_AWS = replace(CONTEXT, kind=ContextKind.AWS)


@pytest.fixture
def region(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "ca.pem").write_text(root("customer", NOW).pem)
    return EmptyRegion(tmp_path)


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("cluster", "up", " "), "1 to 255 printable characters"),
        ((*UP, "--trust-anchor", "ca.pem", "--csr-out", "-"), "may run in a resumed operation"),
        ((*UP, "--trust-anchor", "ca.pem", "--csr-out", "missing/orders.csr"), "missing"),
        ((*UP, "--aws-root", "ca.pem"), "only one was given"),
    ],
)
def test_an_unusable_option_buys_nothing(region, words, why):
    ran = region.run(*words)
    assert why in ran.err
    assert ran.code == ExitCode.USAGE
    assert not region.plane.held


def test_a_ca_file_that_cannot_be_written_buys_nothing(region):
    ran = region.run(*UP, context=replace(CONTEXT, customer_ca=region.folder / "ca.pem" / "customer.pem"))
    assert "its folder does not exist" in ran.err
    assert not region.plane.held


def test_a_file_with_the_default_name_of_the_csr_buys_nothing(region):
    (region.folder / "orders.csr").write_text("notes")
    ran = region.run(*UP, "--trust-anchor", "ca.pem")
    assert "orders.csr" in ran.err
    assert not region.plane.held


def test_without_a_ca_the_hint_names_an_offline_one_too(region):
    ran = region.run(*UP, "--skip-identity", "test", context=ON_AWS)
    assert "no CA given" in ran.err
    assert "--trust-anchor" in ran.err


def test_signing_without_a_ca_names_the_options(tmp_path):
    ran = hsmctl(World(plane=with_hsm()), "cluster", "init", "sign", CLUSTER, context=aws_context(), folder=tmp_path)
    assert "--ca-key FILE --ca-cert FILE, or --ca-token" in ran.err
    assert ran.code == ExitCode.USAGE


def test_a_cluster_without_a_csr_is_not_verified(tmp_path):
    world = World(plane=with_hsm(Certificates()))
    ran = hsmctl(world, "cluster", "init", "verify", CLUSTER, context=aws_context(), folder=tmp_path)
    assert "has no CSR" in ran.err
    assert ran.code == ExitCode.CONFLICT


def test_a_host_whose_client_cannot_be_changed_buys_nothing(region):
    inspect = region.clients.inspect
    region.clients.inspect = lambda host: replace(inspect(host), locked="sudo: a password is required")
    ran = region.run(*UP)
    assert "cannot be changed" in ran.out + ran.err
    assert not region.plane.held


def change_complete_cluster(region, change):
    assert region.run(*UP).code == ExitCode.OK
    (cluster,) = region.plane.held.values()
    region.plane.held[cluster.cluster_id] = change(cluster)


def test_a_degraded_cluster_is_not_completed(region):
    change_complete_cluster(region, lambda cluster: replace(cluster, state=ClusterState.DEGRADED))
    assert "it cannot be completed in this state" in region.run(*UP).err


def test_a_cluster_is_not_completed_beside_an_hsm_whose_creation_has_failed(region):
    def fail_last_hsm(cluster):
        *others, last = cluster.hsms
        return replace(cluster, hsms=(*others, replace(last, state=HsmState.DEGRADED, message="HSM creation failed")))

    change_complete_cluster(region, fail_last_hsm)
    assert "remove it before you try another AZ" in region.run(*UP).err


def test_a_cluster_whose_ca_nobody_has_asks_for_it(region):
    change_complete_cluster(region, lambda cluster: cluster)
    region.clients.ca = ""
    colleague = EmptyRegion(region.folder / "colleague")
    colleague.plane.held = region.plane.held
    ran = colleague.run(*UP, context=ON_AWS)
    assert "neither the context nor a client host has the certificate" in ran.err
    assert "--trust-anchor FILE" in ran.err


def before_step(region, action, happen, options=()):
    """Let something happen after the checks before the first step with this action."""
    steps = region.run(*UP, *options, "--dry-run", "--json").document["data"]["steps"]
    number = [step["action"] for step in steps].index(action) + 1
    append = region.journal.append

    def notice(kind, fields):
        if (kind, fields.get("number")) == ("step-started", number):
            happen()
        append(kind, fields)

    region.journal.append = notice


def test_no_host_is_set_up_after_another_ca_has_signed(region):
    def sign_with_another_ca():
        (cluster_id,) = region.plane.held
        region.ceremonies.save(replace(region.ceremonies.load(cluster_id), anchor_sha256="another"))

    before_step(region, "set-up-client", sign_with_another_ca)
    assert "would be initialized with a different CA" in region.run(*UP).err
    assert region.clients.ca == ""


def new_ca_in(folder):
    passphrase = folder / "passphrase"
    passphrase.touch(0o600)
    passphrase.write_text("a long passphrase")
    return ("--ca-key-out", str(folder / "new.key"), "--ca-passphrase-file", str(passphrase))


def test_a_new_key_in_the_state_folder_buys_nothing(region):
    ran = region.run(*UP, *new_ca_in(region.folder))
    assert "private keys are not kept in the state folder" in ran.err
    assert not region.plane.held


def with_real_csr(cluster):
    if not cluster.certificates.csr:
        return cluster
    return replace(cluster, certificates=replace(cluster.certificates, csr=REQUEST))


def test_no_host_is_set_up_if_the_certificate_of_a_new_ca_was_deleted(region, tmp_path_factory):
    clusters = region.plane.clusters
    region.plane.clusters = lambda ids=(): tuple(map(with_real_csr, clusters(ids)))
    new_ca = new_ca_in(tmp_path_factory.mktemp("ca"))
    before_step(region, "set-up-client", region.ceremonies.documents.clear, new_ca)
    ran = region.run(*UP, *new_ca)
    assert "its certificate was deleted from the state folder" in ran.err


def complete_without_user(region):
    assert region.run(*UP).code == ExitCode.OK
    for users in region.plane.hsms.users.values():
        del users["app"]


def test_no_user_is_added_without_the_approvals_that_have_become_necessary(region):
    complete_without_user(region)
    before_step(region, "add-user", lambda: region.plane.hsms.values.update(user=2))
    ran = region.run(*UP)
    assert "2 approvals needed" in ran.err
    assert "app" not in region.plane.hsms.users["first"]


def test_a_new_user_who_cannot_log_in_is_not_reported_as_done(region):
    def refuse_app(_, login, __):
        if login.user == "app":
            raise PinRefused("user app", "the cluster rejected the password")
        return nullcontext()

    region.plane.hsms.gate = refuse_app
    ran = region.run(*UP)
    assert "the password of app was set, but a login with it fails" in ran.err
    assert ran.code == ExitCode.PARTIAL


def test_no_user_is_added_while_the_host_misses_an_hsm(region):
    complete_without_user(region)
    before_step(region, "add-user", region.plane.hsms.connected.pop)
    assert "not connected to all" in region.run(*UP).err
    assert "app" not in region.plane.hsms.users["first"]
