"""What a change creates is recorded in the context: by a step of its plan, or by the command that it prints."""

import shlex
from dataclasses import replace
from pathlib import Path

import pytest
from support import world
from support.command_run import Ran, hsmctl
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion

from hsmctl.aws.cluster import Cluster
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.hints import ClusterSection
from hsmctl.base.settings.loader import read
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.plan import plan_from_record
from hsmctl.change.saving import SavedContext, context_with
from hsmctl.initialization.new_cluster_settings import NewClusterSettings

FILE = """\
[context.prod]  # mine
user = "app"
password = { secretsmanager = "hsm/app" }
passwords.admin = { secretsmanager = "hsm/admin" }
crypto_users = ["ann"]
clients = [{ name = "app1", host = "app1" }, { name = "app2", host = "app2" }, { name = "app3", host = "app3" }]
[context.prod.cluster.billing]
clients = ["app3"]
"""
CREATE = ("user", "create", "bob", "--role", "crypto-user", "--sink", "secretsmanager:hsm/bob")
ORIGINAL = replace(world.three_hsms(), tags={"Name": "orders"})
RESTORED = Cluster(cluster_id="", state=ORIGINAL.state, region=world.REGION, tags={"Name": "copy"})


def saved(folder: Path) -> Context:
    return read(folder / "config.toml")["prod"]


@pytest.fixture
def region(tmp_path: Path) -> EmptyRegion:
    """A complete cluster, and a file with its context."""
    (tmp_path / "config.toml").write_text(FILE)
    region = EmptyRegion(tmp_path)
    assert region.run(*UP).code == 0
    return region


def run(region: EmptyRegion, *words: str, **settings) -> Ran:
    return region.run("-c", "prod", *words, context=replace(CONTEXT, name="prod", **settings))


@pytest.mark.parametrize(
    ("values", "section", "add"),
    [
        ({"clients": "app3"}, ClusterSection("orders"), True),
        ({"clients": "app1"}, ClusterSection(world.CLUSTER, like="billing"), True),
        ({"crypto_users": "bob"}, ClusterSection("billing"), True),
        ({"crypto_users": "bob"}, None, True),
        ({"crypto_users": ""}, None, False),
        ({"passwords.bob": "file:/vault/bob"}, None, False),
        ({"user": "ops", "password": "command:pass show x", "customer_ca": "/ca"}, ClusterSection("a.b c"), False),
    ],
)
def test_settings_mean_the_same_in_memory_and_in_the_file(tmp_path: Path, values, section, add: bool) -> None:
    (tmp_path / "config.toml").write_text(FILE)
    before = saved(tmp_path)
    new = NewSettings(about="it", values=values, section=section, add=add)
    SavedContext(file=str(tmp_path / "config.toml"), context="prod").save(new)
    assert saved(tmp_path) == context_with(before, new) != before
    assert NewSettings.of(new.stored()) == new


@pytest.mark.parametrize("name", ["passwords.admin", "cluster.billing.admin_keys.bob", "cluster.a.b.passwords.bob"])
def test_a_removed_setting_leaves_the_memory_too(tmp_path: Path, name: str) -> None:
    more = 'admin_keys = { ann = "/a", bob = "/b" }\n[context.prod.cluster."a.b"]\npasswords.bob = { file = "/b" }\n'
    (tmp_path / "config.toml").write_text(FILE + more)
    before = saved(tmp_path)
    new = NewSettings(about="it", values={}, section=None, unset=(name,))
    SavedContext(file=str(tmp_path / "config.toml"), context="prod").save(new)
    after = context_with(before, new)
    assert saved(tmp_path) == after != before
    assert context_with(after, new) == after


@pytest.mark.parametrize("section", [None, ClusterSection("billing")])
def test_a_saved_place_of_a_password_replaces_the_old_one(tmp_path: Path, section) -> None:
    (tmp_path / "config.toml").write_text(FILE + 'passwords.admin = { file = "/old" }')
    new = NewSettings(about="it", values={"passwords.admin": "file:/new"}, section=section)
    context = context_with(saved(tmp_path), new)
    table = context.cluster[section.name] if section else context
    assert table.passwords["admin"] == Source(SourceKind.FILE, ("/new",))


def test_a_new_crypto_user_is_saved_with_the_place_of_its_password(region: EmptyRegion) -> None:
    ran = run(region, *CREATE, "--save")
    assert ran.code == 0, ran.err
    assert "config set" not in ran.out + ran.err
    assert saved(region.folder).passwords["bob"] == Source(SourceKind.SECRETS_MANAGER, ("hsm/bob",))
    assert "# mine" in (region.folder / "config.toml").read_text()
    *_, record = (record for record in region.journal.records() if "plan" in record)
    assert plan_from_record(record["plan"]).settings.values == {"passwords.bob": "secretsmanager:hsm/bob"}


def test_without_save_the_result_has_the_one_command(region: EmptyRegion) -> None:
    assert "config set passwords.bob" in run(region, *CREATE, "--dry-run").out
    ran = run(region, *CREATE)
    (line,) = (line for line in (ran.out + ran.err).splitlines() if "config set" in line)
    assert (region.folder / "config.toml").read_text() == FILE
    assert hsmctl(region, *shlex.split(line.partition("hsmctl ")[2]), folder=region.folder).code == 0
    assert "bob" in saved(region.folder).passwords


def test_a_user_with_a_typed_password_is_named_until_it_is_deleted(region: EmptyRegion) -> None:
    assert run(region, *CREATE[:-2], "--save").code == 0
    assert saved(region.folder).crypto_users == ("ann", "bob")
    ran = run(region, "user", "delete", "bob", "--dry-run", crypto_users=("ann", "bob"))
    assert "config set crypto_users ann" in ran.out


def test_save_is_refused_before_the_change_if_the_file_is_read_only(region: EmptyRegion) -> None:
    (region.folder / "config.toml").chmod(0o400)
    ran = run(region, *CREATE, "--save")
    assert "omit --save" in ran.err
    assert "bob" not in region.plane.hsms.users["first"]


def test_a_file_that_is_lost_meanwhile_leaves_no_operation_open(region: EmptyRegion) -> None:
    append = region.journal.append

    def append_and_lose_file(kind: str, fields) -> None:
        append(kind, fields)
        (region.folder / "config.toml").unlink(missing_ok=True)

    region.journal.append = append_and_lose_file
    ran = run(region, *CREATE, "--save")
    assert ran.code == 6
    assert "config set passwords.bob" in ran.err
    assert [record["kind"] for record in region.journal.written[-2:]] == ["operation-finished", "operation-fell-short"]
    assert not (region.folder / "config.toml").exists()


def inherited(folder: Path, text: str) -> dict[str, str]:
    (folder / "config.toml").write_text(f'[context.prod]\nuser = "app"\n{text}')
    new = world.hsmctl(context=saved(folder)).use(NewClusterSettings).inherited_settings(RESTORED, ORIGINAL)
    return dict(new.values) if new else {}


def test_a_restored_cluster_gets_the_users_of_its_original_unless_it_has_its_own(tmp_path: Path) -> None:
    (tmp_path / "ca.pem").touch()
    text = """\
        password = { file = "/other" }
        [context.prod.cluster.orders]
        user = "ops"
        password = { file = "/ops" }
        passwords.ann = { file = "/ann" }
        crypto_users = ["ann"]
        customer_ca = "ca.pem"
        """
    values = {"user": "ops", "crypto_users": "ann", "password": "file:/ops", "customer_ca": str(tmp_path / "ca.pem")}
    assert inherited(tmp_path, text) == values | {"passwords.ann": "file:/ann"}
    assert inherited(tmp_path, text + '[context.prod.cluster.copy]\npasswords.ann = { file = "/old" }') == values
    assert inherited(tmp_path, 'password = { file = "/shared" }') == {}


def test_a_password_that_is_stored_under_the_name_of_the_restored_cluster_is_kept(tmp_path: Path) -> None:
    text = 'password = { file = "{cluster}.pin" }'
    assert inherited(tmp_path, text) == {}
    for name, values in (("orders", {"password": f"file:{tmp_path}/orders.pin"}), ("copy", {})):
        (tmp_path / f"{name}.pin").touch(0o600)
        (tmp_path / f"{name}.pin").write_text("correct horse")
        assert inherited(tmp_path, text) == values


def test_a_new_section_by_name_applies_to_an_id_that_was_asked_for_before() -> None:
    outside = world.World()
    outside.plane.held[ORIGINAL.cluster_id] = ORIGINAL
    connection = outside.hsmctl(world.lab_context())
    connection.context_of(ORIGINAL.cluster_id)
    connection.use_new_settings(NewSettings(about="its user", values={"user": "ops"}, section=ClusterSection("orders")))
    assert connection.context_of(ORIGINAL.cluster_id).user == "ops"
