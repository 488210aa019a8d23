"""The editor changes what it is told to, in a file however it is written, and nothing else."""

import os
import tomllib
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.settings.editor import ConfigFile, edit_config
from hsmctl.base.settings.loader import read

SECTIONS = """\
# c1 ask the platform team
default_context = "prod"  # c2

[context.prod]  # c3
  region = 'eu-central-1'  # c4
  managed_by = "not # a comment"
  crypto_users = [  # c5
    "ann",  # c6
    # c7
    "bob",
  ]  # c8
  passwords.ann = { file = "ann.pin" }  # c9

[[context.prod.clients]]  # c10
name = "app1"
host = "one"  # c11

# c12 about test
[context.test]
managed_by = '''
[context.prod]
user = "text" '''

[context.prod.password]  # c13
ssm = "/hsm/app"  # c14

[[context.prod.clients]]
name = "app.2"  # c15
host = "two"
[context.prod.cluster.orders]
user = "orders" # c16"""
INLINE = """\
[context.prod]
clients = [  # c1
  { name = "app1", host = "one" },  # c2
  { name = "app.2", host = "two" },
]
passwords = { ann = { file = "ann.pin" } }  # c3
cluster = { orders = { user = "orders" } }  # c4
# c5
"""
DOTTED = """\
context.prod.region = "eu-central-1"  # c1
context.prod.password.ssm = "/hsm/app"  # c2
"context" . 'prod'.cluster.orders.user = "orders"  # c3
# c4
[ui.keys]
refresh = "f5"  # c5
"""
ONE_LINE = """\
[context]  # c1
prod = { region = "eu-central-1", passwords.ann = { file = "ann.pin" } }  # c2
"""
TEXT = st.text("ab #'\"\\é=[]", min_size=1, max_size=6).filter(lambda text: text == text.strip()).map(lambda t: (t, t))
SOURCE = st.sampled_from([("prompt", {"prompt": True}), ("keyring:a/b", {"keyring": ["a", "b"]})])
NAMES = st.lists(st.sampled_from(["ann", "bob", "cy"]), unique=True).map(lambda names: (",".join(names), names))
VALUES = {
    ("region",): TEXT,
    ("managed_by",): TEXT,
    ("read_only",): st.sampled_from([("true", True), ("no", False)]),
    ("password",): SOURCE,
    ("crypto_users",): NAMES,
    ("passwords", "ann"): SOURCE,
    ("passwords", "bob"): SOURCE,
    ("clients", "app1", "host"): TEXT,
    ("clients", "app.2", "source"): TEXT,
    ("clients", "app3", "host"): TEXT,
    ("cluster", "orders", "user"): TEXT,
    ("cluster", "orders", "crypto_users"): NAMES,
    ("cluster", "eu 1", "passwords", "ann"): SOURCE,
    ("accounts", "*", "role"): st.just(("reader", "reader")),
}
REMOVABLE = [*(key for key in VALUES if key[0] != "clients"), *(key[:2] for key in VALUES if len(key) > 2)]
STEPS = st.one_of(
    st.sampled_from(list(VALUES)).flatmap(lambda key: st.tuples(st.just(key), VALUES[key])),
    st.tuples(st.sampled_from(REMOVABLE), st.none()),
)


def flat(table, above=()):
    """The values of a context by key, as `VALUES` names them."""
    for name, value in table.items():
        key = (*above, name)
        if key == ("clients",):
            yield from flat({client.pop("name"): client for client in value}, key)
        elif isinstance(value, dict) and key not in VALUES:
            yield from flat(value, key)
        else:
            yield key, value


@settings(max_examples=60)
@given(
    st.sampled_from([SECTIONS, INLINE, DOTTED, ONE_LINE]), st.sampled_from(["\n", "\r\n"]), st.lists(STEPS, max_size=10)
)
def test_any_sequence_of_changes_keeps_the_comments_and_loads_as_expected(tmp_path_factory, text, line_end, steps):
    file = ConfigFile(tmp_path_factory.getbasetemp() / "config.toml", text.replace("\n", line_end))
    others = tomllib.loads(text)
    expected = dict(flat(others["context"].pop("prod")))
    for key, value in steps:
        if value is not None:
            file.set("prod", {".".join(key): value[0]})
            expected[key] = deepcopy(value[1])
        elif held := [other for other in expected if other[: len(key)] == key]:
            file.unset("prod", ".".join(key))
            expected = {other: value for other, value in expected.items() if other not in held}

    document = tomllib.loads(file.text)
    assert dict(flat(document["context"].pop("prod"))) == expected
    assert document == others
    assert "prod" in file.contexts()
    for line in text.splitlines():
        if "# c" in line:
            assert file.text.count(line[line.index("# c") :] + line_end) + file.text.endswith(line[-5:]) >= 1
    assert file.text.count("\n") == file.text.count(line_end)


def changed(tmp_path, text, settings, **options):
    path = tmp_path / "config.toml"
    path.write_text(text)
    with edit_config(path) as file:
        file.set("a", settings, **options)
    return path.read_text()


def test_new_lines_go_where_a_person_would_write_them(tmp_path):
    text = "[context.a]\n  canary = true\n# protect = true\n\n# about b\n[context.b]\n"
    assert changed(tmp_path, text, {"user": "app", "clients.app1.host": "one"}) == (
        '[context.a]\n  canary = true\n  user = "app"\n# protect = true\n\n'
        '[[context.a.clients]]\nname = "app1"\nhost = "one"\n\n# about b\n[context.b]\n'
    )


@pytest.mark.parametrize(("encoding", "line_end"), [("utf-8-sig", "\r\n"), ("utf-8", "\r")])
def test_line_ends_mode_and_link_stay(tmp_path, encoding, line_end):
    real = tmp_path / "real.toml"
    link = tmp_path / "config.toml"
    real.write_bytes(f"[context.a] # é{line_end}".encode(encoding))
    real.chmod(0o640)
    link.symlink_to(real)
    with edit_config(link) as file:
        file.set("a", {"user": "app"})
    assert real.read_bytes() == f'[context.a] # é{line_end}user = "app"{line_end}'.encode()
    assert real.stat().st_mode & 0o777 == 0o640
    assert link.is_symlink()


def test_writers_at_once_lose_nothing(tmp_path):
    path = tmp_path / "config.toml"
    path.write_text("[context.a]\n")
    users = [f"user{number}" for number in range(12)]

    def add(user):
        with edit_config(path) as file:
            file.set("a", {"crypto_users": user}, add=True)

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(add, users))
    assert sorted(read(path)["a"].crypto_users) == sorted(users)


def test_what_an_editor_has_just_saved_is_not_overwritten(tmp_path):
    path = tmp_path / "config.toml"
    path.write_text("[context.a]\n")

    def change():
        with edit_config(path) as file:
            file.set("a", {"user": "app"})
            path.write_text("[context.b]\n")

    with pytest.raises(Conflict):
        change()
    assert path.read_text() == "[context.b]\n"


def test_a_pipe_and_a_read_only_file_are_refused(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(Conflict), edit_config(tmp_path / "pipe"):
        pass
    path = tmp_path / "config.toml"
    path.write_text("[context.a]\n")
    path.chmod(0o400)
    with pytest.raises(Denied), edit_config(path) as file:
        file.set("a", {"user": "app"})


def test_a_list_of_a_cluster_is_extended_from_what_it_inherits(tmp_path):
    hosts = ", ".join(f'{{ name = "{name}", host = "x" }}' for name in ("app1", "app2", "app3"))
    text = f'[context.a]\ncrypto_users = ["ann"]\nclients = [{hosts}]\ncluster.other.clients = ["app2", "app3"]\n'
    changed(tmp_path, text, {"cluster.new.clients": "app2", "cluster.new.crypto_users": "bob"}, add=True)
    section = read(tmp_path / "config.toml")["a"].cluster["new"]
    assert section.clients == ("app1", "app2")
    assert section.crypto_users == ("ann", "bob")


def test_a_section_can_start_as_a_copy(tmp_path):
    changed(tmp_path, '[context.a.cluster.old]\nuser = "ann"\n', {"cluster.new.password": "prompt"}, like="old")
    assert read(tmp_path / "config.toml")["a"].cluster["new"].user == "ann"


def test_a_value_in_the_place_of_a_table_is_not_replaced(tmp_path):
    with pytest.raises(UsageError, match="not a section"):
        changed(tmp_path, '[context.a]\npasswords = "mine"\n', {"passwords.ann": "prompt"})


@pytest.mark.parametrize("name", ["", "lab", "a.b", 'a"]'])
def test_a_name_that_no_context_can_have_writes_nothing(tmp_path, name):
    with pytest.raises(UsageError), edit_config(tmp_path / "config.toml") as file:
        file.add_context(name)
    assert not list(tmp_path.iterdir())
