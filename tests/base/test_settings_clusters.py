"""Tests that each cluster gets its own passwords, CA file and client hosts from one context."""

from dataclasses import replace
from pathlib import Path

import pytest
from support import world

from hsmctl.aws.iam_policy import PolicyRole, PolicyScope
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.base.settings.check import find_problems
from hsmctl.base.settings.clusters import for_cluster
from hsmctl.base.settings.loader import folders, read
from hsmctl.password.iam_statements import password_statements
from hsmctl.password.passwords import Passwords
from hsmctl.token.rules.replica import Replica

ORDERS = "cluster-orders22222"
STAGING = "cluster-staging2222"
CONFIG = """
[context.prod]
user = "app"
password = { file = "{cluster}.pin" }
passwords.admin = { secretsmanager = "hsm/{cluster}/admin" }
passwords.ann = { ssm = "/hsm/ann" }
customer_ca = "ca/{cluster}.crt"
clients = [{ name = "app1", host = "a" }, { name = "app2", host = "b" }, { name = "app3", host = "c" }]

[context.prod.cluster.orders]
passwords.Admin = { ssm = "/orders/admin" }
clients = ["app3", "app1"]

[context.prod.cluster.cluster-pinned22222]
user = "pay"
password = { secretsmanager = "pay" }
crypto_users = ["ann"]
customer_ca = "pinned.crt"
passwords.admin = { prompt = true }
"""


def context_from(folder: Path, text: str = CONFIG):
    (folder / "config.toml").write_text(text)
    return read(folder / "config.toml")["prod"]


def connection_with_two_clusters(context, ask=lambda _: Secret("typed")):
    outside = world.World()
    for cluster_id, name in ((ORDERS, "orders"), (STAGING, "staging")):
        outside.plane.held[cluster_id] = replace(world.three_hsms(), cluster_id=cluster_id, tags={"Name": name})
    return outside.hsmctl(replace(context, region=world.REGION), ask=ask)


def hosts(context) -> list[str]:
    return [client.name for client in context.clients]


@pytest.mark.parametrize("cluster_id", [ORDERS, ""])
def test_a_table_by_name_overrides_only_what_it_sets(cluster_id, tmp_path):
    own = for_cluster(context_from(tmp_path), cluster_id, "orders")
    assert own.password.where == (str(tmp_path / "orders.pin"),)
    assert {user: source.where[0] for user, source in own.passwords.items()} == {
        "admin": "/orders/admin",
        "ann": "/hsm/ann",
    }
    assert own.customer_ca == tmp_path / "ca/orders.crt"
    assert hosts(own) == ["app3", "app1"]


def test_a_cluster_without_a_table_gets_the_hosts_that_no_table_lists(tmp_path):
    own = for_cluster(context_from(tmp_path), STAGING, "staging")
    assert hosts(own) == ["app2"]
    assert own.password_source("admin").where == ("hsm/staging/admin",)


def test_a_table_by_id_wins_over_the_table_of_the_name(tmp_path):
    own = for_cluster(context_from(tmp_path), "cluster-pinned22222", "orders")
    assert (own.user, own.password.where, own.crypto_users) == ("pay", ("pay",), ("ann",))
    assert hosts(own) == ["app2"]


@pytest.mark.parametrize(
    "name", ["", "../orders", "a/b", "a b", "$(id)", "a;b", "-rf", "*", "orders.pending", "a\n", "cluster-pinned22222"]
)
def test_a_name_that_is_not_plain_is_replaced_by_the_id(name, tmp_path):
    own = for_cluster(context_from(tmp_path), STAGING, name)
    assert (own.user, own.password.where) == ("app", (str(tmp_path / f"{STAGING}.pin"),))


def test_a_new_cluster_needs_a_plain_name_only_where_it_is_put_into_a_setting(tmp_path):
    with pytest.raises(UsageError, match="cluster name"):
        for_cluster(context_from(tmp_path), "", "../x")
    plain = context_from(tmp_path, '[context.prod]\nuser = "app"\nclients = [{ name = "local" }]')
    assert for_cluster(plain, "", "../x") == plain


@pytest.mark.parametrize(
    ("table", "for_checks", "for_changes"),
    [
        ('password = { ssm = "own" }', "own", "own"),
        ('passwords.app = { ssm = "own" }', "own", "own"),
        ('user = "ann"', "ann", "ann"),
        ('user = "bob"', None, None),
    ],
)
def test_the_crypto_user_never_gets_the_password_of_another_cluster_or_user(table, for_checks, for_changes, tmp_path):
    shared = 'user = "app"\npassword = { ssm = "all" }\npasswords = { app = { ssm = "all" }, ann = { ssm = "ann" } }'
    context = context_from(tmp_path, f"[context.prod]\n{shared}\n[context.prod.cluster.orders]\n{table}")
    own = for_cluster(context, ORDERS, "orders")
    sources = (own.password, own.password_source(own.user))
    assert [source and source.where[0] for source in sources] == [for_checks, for_changes]


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ('cluster.a.clients = ["app9"]', "no client is named 'app9'"),
        ('cluster.a.region = "x"', "unknown key"),
        ('cluster = "cluster-a2b3c4d5e6f"', "not a section"),
        ('cluster."".user = "x"', "no cluster ID or name"),
    ],
)
def test_a_wrong_table_is_refused(wrong, why, tmp_path):
    with pytest.raises(UsageError, match=why):
        context_from(tmp_path, f"[context.prod]\n{wrong}")


def test_each_cluster_is_logged_in_to_with_its_own_password(tmp_path):
    for name in ("orders", "staging"):
        (tmp_path / f"{name}.pin").touch(0o600)
        (tmp_path / f"{name}.pin").write_text(f"pin-of-{name}")
    connection = connection_with_two_clusters(context_from(tmp_path))
    for cluster_id, name in ((ORDERS, "orders"), (STAGING, "staging")):
        assert connection.logins.get(cluster_id).password == Secret(f"pin-of-{name}")
        assert connection.logins.get(Replica(name="hsm-1", cluster_id=cluster_id)).password == Secret(f"pin-of-{name}")
    with pytest.raises(UsageError, match="which cluster"):
        connection.logins.get(Replica(name="elsewhere"))


def test_a_typed_password_is_asked_for_once_for_each_cluster():
    prompts = []
    connection = connection_with_two_clusters(
        world.lab_context(), lambda prompt: prompts.append(prompt) or Secret(prompt)
    )
    for cluster_id in (ORDERS, STAGING, ORDERS, STAGING):
        connection.logins.get(cluster_id)
        connection.logins.get(Replica(name="hsm-1", cluster_id=cluster_id))
        connection.logins.secret_for_change(Prompt(PromptKind.PASSWORD, "admin"), cluster_id)
    assert prompts == [
        "password of crypto_user",
        "password of admin",
        f"password of crypto_user on {STAGING}",
        f"password of admin on {STAGING}",
    ]


def test_a_cluster_that_aws_no_longer_knows_needs_a_table_by_id(tmp_path):
    connection = connection_with_two_clusters(context_from(tmp_path))
    connection.aws.regions = list
    assert connection.context_of("cluster-pinned22222").user == "pay"
    with pytest.raises(Conflict, match="Name tag") as refused:
        connection.context_of("cluster-gone2222222")
    assert "config set cluster.cluster-gone2222222.password " in refused.value.hint


def test_a_resumed_operation_compares_the_settings_of_its_own_cluster(tmp_path):
    setting = connection_with_two_clusters(context_from(tmp_path)).surroundings.setting
    assert setting("customer_ca", ORDERS) == setting("customer_ca", "orders") == str(tmp_path / "ca/orders.crt")
    assert setting("customer_ca", STAGING) == str(tmp_path / "ca/staging.crt")


def test_the_policy_covers_the_passwords_of_every_cluster(tmp_path):
    def names(role):
        statements = password_statements(role, PolicyScope(), context_from(tmp_path))
        return {
            arn.split(":", 5)[5] for statement in statements if "Read" in statement.sid for arn in statement.resources
        }

    assert {"secret:hsm/*/admin-??????", "parameter/orders/admin", "secret:pay-??????"} <= names(PolicyRole.PROVISIONER)
    assert not names(PolicyRole.BACKUP)


def test_config_check_looks_at_the_tables_but_not_for_files_of_unknown_clusters(tmp_path):
    assert [problem.key for problem in find_problems(context_from(tmp_path), {})] == [
        "cluster.cluster-pinned22222.customer_ca"
    ]
    text = """[context.prod]
        clusters = ["cluster-a2b3c4d5e6f"]
        cluster = { cluster-other = {}, cluster-X = {} }
        clients = [{ name = "a", host = "{cluster}.internal" }]
        tokens = [{ name = "t", host = "a", module = "/m.so", password = { file = "{cluster}" } }]"""
    keys = [problem.key for problem in find_problems(context_from(tmp_path, text), {})]
    assert keys == ["cluster.cluster-other", "cluster.cluster-X", "tokens[0].password", "clients[0].host"]


def test_the_home_of_an_unknown_user_is_a_missing_file(tmp_path):
    home = "~no-such-user"
    text = f"""[context.prod]
        profile = "p"
        password = {{ file = "{home}/pin" }}
        customer_ca = "{home}/ca"
        ssh_config = "{home}/ssh"
        hardware_roots = ["{home}/root"]
        tokens = [{{ name = "t", module = "{home}/m.so" }}]"""
    environ = {"AWS_CONFIG_FILE": f"{home}/config", "AWS_SHARED_CREDENTIALS_FILE": f"{home}/credentials"}
    keys = {problem.key for problem in find_problems(context_from(tmp_path, text), environ)}
    assert keys == {"profile", "password", "customer_ca", "ssh_config", "hardware_roots[0]", "tokens[0].module"}
    assert folders({"HSMCTL_STATE_HOME": f"{home}/state"}).state_folder.parent.name == home


def test_a_password_typed_before_a_cluster_existed_is_used_for_that_cluster_alone():
    typed = iter(("for orders", "for staging"))
    connection = connection_with_two_clusters(world.lab_context(), lambda _: Secret(next(typed)))
    prompt = Prompt(PromptKind.NEW_PASSWORD, "app")
    connection.logins.secret_for_change(prompt, "orders")
    connection.logins.carry_answers("orders", ORDERS)
    assert connection.logins.secret_for_change(prompt, STAGING) == Secret("for staging")
    assert connection.logins.secret_for_change(prompt, ORDERS) == Secret("for orders")


def test_no_password_is_saved_under_a_name_with_the_placeholder(tmp_path):
    with pytest.raises(UsageError, match="replaced only where the cluster is known"):
        world.hsmctl().use(Passwords).storage(f"file:{tmp_path}/{{cluster}}", "admin")


@pytest.mark.parametrize(("name", "word"), [("orders", "orders"), ("../x", ORDERS), (STAGING, ORDERS)])
def test_a_sink_gets_the_name_of_the_cluster_if_that_is_plain(tmp_path, name, word):
    cluster = replace(world.three_hsms(), cluster_id=ORDERS, tags={"Name": name})
    place = world.hsmctl().use(Passwords).place("admin", f"file:{tmp_path}/{{cluster}}", cluster)
    assert place == f"file:{tmp_path}/{word}"


def test_a_cluster_gets_its_folder_only_inside_one_that_exists(tmp_path):
    context = context_from(tmp_path, '[context.prod]\npasswords.admin = { file = "vault/{cluster}/admin" }')
    passwords = connection_with_two_clusters(context).use(Passwords)
    place = passwords.place("admin", "", "orders")
    with pytest.raises(Denied, match="folder does not exist"):
        list(passwords.obtain_password(place, "admin", "orders"))
    (tmp_path / "vault").mkdir()
    with pytest.raises(Denied, match="folder does not exist"):
        list(passwords.obtain_password(f"file:{tmp_path}/media/admin", "admin", "orders"))
    list(passwords.obtain_password(place, "admin", "orders"))
    assert (tmp_path / "vault/orders/admin").read_text()
    assert (tmp_path / "vault/orders").stat().st_mode & 0o777 == 0o700
