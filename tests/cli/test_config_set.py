"""`config set` and `config unset`, and the hints that name them."""

import shlex
from dataclasses import fields, replace

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, FakePlane, World, three_hsms

from hsmctl.app.commands.config import ClientSettings, ClusterSettings, ContextDetails, TokenSettings
from hsmctl.base.command import commands_in
from hsmctl.base.errors import Denied, ExitCode, UsageError
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context, check_may_write, keys
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.base.settings.loader import read
from hsmctl.base.settings.typed import typed_source

FILE = """\
default_context = "prod"
[context.prod]
user = "app"
password = { prompt = true }
[[context.prod.clients]]
name = "app1"
host = "one"
[context.prod.cluster.orders]
clients = ["app1"]
"""


@pytest.fixture
def path(tmp_path):
    (tmp_path / "config.toml").write_text(FILE)
    return tmp_path / "config.toml"


def config(path, line):
    return hsmctl(World(), "config", *shlex.split(line), folder=path.parent)


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("set regoin eu-central-1", "did you mean region?"),
        ("set region frankfurt", "not an AWS region"),
        ("set read_only perhaps", "not true or false"),
        ("set canary true account_id 12", "12-digit"),
        ("set user", "has no value"),
        ("set user ''", "config unset user"),
        ("set user app:hunter2", "letters, digits"),
        ("set password hunter2", "never the password"),
        ("set password env:HSM_PASSWORD", "command:printenv NAME"),
        ("set password my hunter2", "has no value"),
        ("set clients.app1.port 70000", "not a TCP port"),
        ("set clients.app1.hots two", "did you mean host?"),
        ("set clients.ap1.sudo true", "needs host"),
        ("set clients[4].host two", "no clients[4]"),
        ("set clients app1", "clients.NAME.KEY"),
        ("set cluster.orders.clients app9", "no client is named"),
        ("set managed_by 'terra\u00a0form'", "U+00A0"),
        ("set ui.theme nothing", "nothing"),
        ("set canary true -c prdo", "did you mean prod?"),
        ("unset regoin", "did you mean region?"),
        ("unset clients.ap1", "did you mean app1?"),
        ("unset clients.app1.host", "needs host"),
        (shlex.join(commands_in(ADD_CLIENT)[0].words[1:]), "placeholder"),
        ("set user USER password secretsmanager:NAME", "placeholder"),
    ],
)
def test_a_wrong_name_or_value_is_refused_and_the_file_stays(path, line, why):
    ran = config(path, line)
    assert ran.code == ExitCode.USAGE
    assert why in ran.err
    assert "hunter2" not in ran.err
    assert path.read_text() == FILE


@pytest.mark.parametrize(
    "source",
    [
        Source(SourceKind.PROMPT),
        Source(SourceKind.FD, ("3",)),
        Source(SourceKind.SECRETS_MANAGER, ("arn:aws:secretsmanager:eu-central-1:111122223333:secret:hsm/a",)),
        Source(SourceKind.PARAMETER, ("/hsm/{cluster}/app",)),
        Source(SourceKind.KEYRING, ("hsmctl", "app")),
        Source(SourceKind.COMMAND, ("cat", "a b"), exact=True),
    ],
)
def test_every_source_can_be_set(path, source):
    assert config(path, f"set cluster.orders.passwords.ann {shlex.quote(typed_source(source))}").code == 0
    assert read(path)["prod"].cluster["orders"].passwords == {"ann": source}


def test_a_path_starts_at_the_current_folder_and_a_missing_file_only_warns(path, monkeypatch):
    (path.parent / "work").mkdir()
    monkeypatch.chdir(path.parent / "work")
    assert "there is no file" in config(path, "set customer_ca=ca.crt").err
    assert read(path)["prod"].customer_ca == path.parent / "work/ca.crt"


def test_entries_are_added_with_all_their_keys(path):
    config(path, "set waivers.NW-01.reason 'ticket 1' waivers.NW-01.until 2099-03-31 price_per_hour 1.60")
    config(path, "set tokens.a.b.module /lib.so tokens.a.b.environment.CONF x tokens.a.b.slot 0x10")
    context = read(path)["prod"]
    assert context.waivers[0].until.year == 2099
    assert float(context.price_per_hour) == 1.6
    assert (context.tokens[0].name, context.tokens[0].environment, context.tokens[0].slot) == ("a.b", {"CONF": "x"}, 16)


def test_exec_replaces_host_and_says_so(path):
    assert "Removed clients.app1.host" in config(path, "set clients.app1.exec 'env -u A'").out
    assert read(path)["prod"].clients[0].exec == ("env", "-u", "A")


def test_a_removed_client_leaves_its_clusters(path):
    assert config(path, "unset clients.app1").code == 0
    assert read(path)["prod"].cluster["orders"].clients == ()


def test_another_user_is_warned_of_the_old_password(path):
    assert "still the one that app had" in config(path, "set user ann").err
    assert not config(path, "set user bob password prompt").err


def test_the_first_context_is_created_read_only_and_another_only_on_request(tmp_path):
    path = tmp_path / "config.toml"
    config(path, "set user app --region eu-west-1")
    config(path, "set canary true -c test --create")
    assert read(path) == {
        "default": Context(name="default", region="eu-west-1", user="app", read_only=True),
        "test": Context(name="test", canary=True),
    }


def test_the_read_only_refusal_names_the_setting():
    with pytest.raises(Denied) as refusal:
        check_may_write(Context(name="prod", read_only=True))
    assert refusal.value.hint.endswith("hsmctl config set read_only false --context prod")


@pytest.mark.parametrize(
    "wrong",
    [
        'ui.keys = ["f5"]\n[context.eu]',
        '[context.eu]\ncanary = "yes"',
        '[context.eu]\nsubnets = ["subnet-1"]',
        '[context.eu.cluster.a]\npasswords = "x"',
        "[context.eu]\ncluster.a = 1",
        '[context.eu]\nclients = ["app1"]',
        '[context.eu]\nclients = [{ name = "a", host = "b", sudo = 1 }]',
        '[context."eu.1".tokens]\nname = "a"',
    ],
)
def test_the_hint_for_a_value_of_the_wrong_kind_corrects_the_file(path, wrong):
    path.write_text(wrong)
    with pytest.raises(UsageError) as refusal:
        read(path)
    assert hsmctl(World(), *commands_in(refusal.value.hint)[0].words, folder=path.parent).code == 0
    assert read(path)


def test_a_file_with_several_errors_is_corrected_step_by_step(path):
    path.write_text('[context.eu]\nregoin = "x"\ncanary = 1\n')
    assert "still has an error" in config(path, "unset regoin -c eu").err
    assert config(path, "set context.eu.canary true -c eu").code == 0
    assert read(path)["eu"].canary


@pytest.mark.parametrize(
    ("shown", "known"),
    [
        (ContextDetails, keys.CONTEXT_KEYS),
        (TokenSettings, keys.TOKEN_KEYS),
        (ClientSettings, keys.CLIENT_KEYS),
        (ClusterSettings, keys.CLUSTER_KEYS),
    ],
)
def test_config_show_has_every_key(shown, known):
    assert set(known) <= {field.name for field in fields(shown)}


@pytest.mark.parametrize(
    ("key", "place", "line", "shown"),
    [
        ("password", "ssm:/hsm/app", "set password prompt", "password was ssm:/hsm/app"),
        ("passwords.ann", "secretsmanager:ann", "unset passwords.ann", "passwords.ann was secretsmanager:ann"),
        ("cluster.orders.passwords.ann", "ssm:/ann", "unset cluster.orders", "orders.passwords.ann was ssm:/ann"),
        ("password", "'command:echo hunter2'", "set password prompt", "password was command:echo ..."),
    ],
)
def test_the_old_place_of_a_password_is_printed(path, key, place, line, shown):
    assert " was " not in config(path, f"set {key} {place}").err
    ran = config(path, line)
    assert shown in ran.err
    assert "hunter2" not in ran.err


def clusters_named_payments(path, *cluster_ids):
    """Runs `config` where these clusters have that name, and a section by id."""
    clusters = [replace(three_hsms(), cluster_id=cluster_id, tags={"Name": "payments"}) for cluster_id in cluster_ids]
    for cluster_id in cluster_ids:
        config(path, f"set cluster.{cluster_id}.user ann")
    world = World(plane=FakePlane(*clusters))
    return lambda line: hsmctl(world, "config", *line.split(), folder=path.parent)


def test_a_name_leads_to_the_section_by_id(path):
    run = clusters_named_payments(path, CLUSTER)
    run("set cluster.payments.user bob cluster.payments.crypto_users cy")
    run("unset cluster.payments.crypto_users")
    sections = read(path)["prod"].cluster
    assert sections[CLUSTER] == ClusterEntry(user="bob")
    assert "payments" not in sections


def test_a_hidden_section_by_name_is_the_one_that_is_removed(path):
    config(path, "set cluster.payments.user bob")
    clusters_named_payments(path, CLUSTER)("unset cluster.payments")
    assert set(read(path)["prod"].cluster) == {"orders", CLUSTER}


def test_a_name_of_two_sections_by_id_is_refused(path):
    ran = clusters_named_payments(path, CLUSTER, "cluster-b3c4d5e6f7g")("set cluster.payments.user bob")
    assert ran.code == ExitCode.USAGE


def test_without_aws_a_section_by_name_is_written_with_a_warning(path):
    config(path, f"set cluster.{CLUSTER}.user ann")
    world = World()
    world.plane.error = Denied("DescribeClusters")
    ran = hsmctl(world, "config", "set", "cluster.payments.user", "bob", folder=path.parent)
    assert ran.code == 0
    assert f"cluster.payments is ignored if payments has a section by id ({CLUSTER})" in ran.err


def test_a_list_with_one_bracket_leads_to_two(path):
    path.write_text(FILE.replace("[[", "[").replace("]]", "]"))
    ran = config(path, "check")
    assert "[[context.prod.clients]]" in ran.out + ran.err
