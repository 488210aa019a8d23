"""Proves that a trust anchor reaches every HSM, and that mTLS is enforced only if no client is locked out."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import Ran, hsmctl
from support.initialization import certificates
from support.sync.applications import context_with_passwords
from support.world import CLUSTER, HSMS, NOW, World

from hsmctl.aws.key_store import KeyStore
from hsmctl.base.errors import ExitCode

END = CLUSTER[-6:]
CA = certificates.root("clients", NOW)
CLIENT = CA.below("app", NOW, ca=False).pem
WAIVED = ("--allow-sources", "a test")


@pytest.fixture
def anchor(tmp_path: Path) -> Path:
    path = tmp_path / "clients-ca.pem"
    path.write_text(CA.pem)
    return path


def ready() -> World:
    """A world in which every precondition of enforcement is met."""
    world = World()
    cluster = world.consoles.cluster
    cluster.anchors["0x01"] = (CA.pem, set(HSMS))
    cluster.client_certificate = "/client.pem"
    world.consoles = type(world.consoles)(cluster, "app1", "app2")
    world.clients.certificates = {"app1": CLIENT, "app2": CLIENT}
    world.clients.shown = {"app1": "/client.pem", "app2": "/client.pem"}
    return world


def enforce(world: World, folder: Path, *more: str) -> Ran:
    return hsmctl(world, "mtls", "enforce", "--confirm", END, *more, folder=folder)


def test_the_plan_of_enforcing_names_the_way_back_and_is_confirmed(tmp_path: Path) -> None:
    ran = hsmctl(ready(), "mtls", "enforce", *WAIVED, folder=tmp_path)

    assert ran.code == ExitCode.USAGE
    assert "require a client certificate\n▲ Step 1 can be undone only with mtls release" in ran.err
    assert "cannot be undone" not in ran.err


def test_the_plan_of_enforcing_says_in_words_what_was_not_checked(tmp_path: Path) -> None:
    ran = hsmctl(ready(), "mtls", "enforce", "--dry-run", folder=tmp_path)

    assert "not authorized (ec2:DescribeNetworkInterfaces), and 2 more could not be checked" in ran.out
    assert "PERMISSION_GAP" not in ran.out


def test_an_anchor_is_registered_on_every_hsm_and_mended_where_it_is_missing(anchor: Path, tmp_path: Path) -> None:
    world = World()
    assert hsmctl(world, "mtls", "register", str(anchor), folder=tmp_path).code == ExitCode.OK
    world.consoles.cluster.anchors["0x01"][1].discard(HSMS[1])
    status = hsmctl(world, "mtls", "status")
    assert status.code == ExitCode.NO
    assert "×  0x01    inconsistent" in status.out
    assert hsmctl(world, "mtls", "register", str(anchor), folder=tmp_path).code == ExitCode.OK
    assert hsmctl(world, "mtls", "status").code == ExitCode.OK


def test_what_is_no_anchor_is_not_registered(tmp_path: Path) -> None:
    world = World()
    for text in ("nothing", CLIENT, CA.pem * 30):
        (tmp_path / "file.pem").write_text(text)
        ran = hsmctl(world, "mtls", "register", str(tmp_path / "file.pem"), folder=tmp_path)
        assert ran.code == ExitCode.USAGE
    world.consoles.cluster.anchors = {"0x01": ("a", set(HSMS)), "0x02": ("b", set(HSMS))}
    (tmp_path / "file.pem").write_text(CA.pem)
    assert hsmctl(world, "mtls", "register", str(tmp_path / "file.pem"), folder=tmp_path).code == ExitCode.CONFLICT


def test_enforcing_where_everything_holds_and_releasing(tmp_path: Path) -> None:
    world = ready()
    ran = enforce(world, tmp_path, *WAIVED)
    assert (ran.code, world.consoles.cluster.enforced) == (ExitCode.OK, "cluster")
    assert hsmctl(world, "mtls", "release", folder=tmp_path).code == ExitCode.OK
    assert world.consoles.cluster.enforced == "none"


@pytest.mark.parametrize(
    ("trouble", "says"),
    [
        ("sources", "hosts other than the registered clients may reach the HSMs"),
        ("key store", "a KMS key store uses the cluster: prod-store"),
        ("no anchor", "no trust anchor is registered"),
        ("coverage", "0x01 is inconsistent"),
        ("ending", "0x01 expires 2026-12-23"),
        ("one host", "only 1 (app2:"),
        ("other CA", "it was not issued by a registered trust anchor"),
        ("admin", "the user admin cannot log in on every HSM: locked on at least one HSM"),
    ],
)
def test_each_interlock_alone_refuses(trouble: str, says: str, tmp_path: Path) -> None:
    world = ready()
    cluster = world.consoles.cluster
    other = certificates.root("other", NOW).below("app", NOW, ca=False).pem
    users = cluster.users[HSMS[0]]
    store = KeyStore(store_id="cks-1", name="prod-store", cluster_id=CLUSTER, state="connected")
    bends = {
        "sources": lambda: None,
        "key store": lambda: setattr(world.estate, "stores", (store,)),
        "no anchor": lambda: cluster.anchors.clear(),
        "coverage": lambda: cluster.anchors["0x01"][1].discard(HSMS[0]),
        "ending": lambda: cluster.anchors.update({"0x01": (certificates.root("c", NOW, days=(-1, 30)).pem, set(HSMS))}),
        "one host": lambda: world.clients.certificates.update({"app2": "nothing"}),
        "other CA": lambda: world.clients.certificates.update({"app2": other}),
        "admin": lambda: users.update(admin=replace(users["admin"], failures=5)),
    }
    bends[trouble]()
    ran = enforce(world, tmp_path, *(() if trouble == "sources" else WAIVED))
    assert (ran.code, cluster.enforced) == (ExitCode.CONFLICT, "none")
    assert says in ran.err


def test_only_the_user_admin_enforces_and_only_confirmed(tmp_path: Path) -> None:
    assert enforce(ready(), tmp_path, *WAIVED, "--admin", "alice").code == ExitCode.USAGE
    assert hsmctl(ready(), "mtls", "enforce", *WAIVED, folder=tmp_path).code == ExitCode.USAGE


def test_an_anchor_is_taken_away_by_its_reference(tmp_path: Path) -> None:
    world = ready()
    words = ("mtls", "deregister")
    assert hsmctl(world, *words, "0x09", "--confirm", END, folder=tmp_path).code == ExitCode.CONFLICT
    assert hsmctl(world, *words, "0x01", "--confirm", END, folder=tmp_path).code == ExitCode.OK
    assert world.consoles.cluster.anchors == {}


def test_the_only_anchor_stays_while_mtls_is_enforced(tmp_path: Path) -> None:
    world = ready()
    words = ("mtls", "deregister", "0x01", "--dry-run")
    context = context_with_passwords(tmp_path)
    assert "nobody could connect" not in hsmctl(world, *words, folder=tmp_path, context=context).out
    world.consoles.cluster.enforced = "cluster"
    refused = hsmctl(world, *words, folder=tmp_path, context=context)
    assert refused.code == ExitCode.CONFLICT
    assert "hsmctl mtls release" in refused.err
    without_password = hsmctl(world, *words, folder=tmp_path, context=replace(context, user="", password=None))
    assert "whether mTLS is enforced could not be read" in without_password.out
