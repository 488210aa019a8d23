"""Tests that the TOML in hints can be written into the configuration file as it is shown."""

from __future__ import annotations

from dataclasses import fields
from pathlib import Path

import pytest

from hsmctl.app.commands.config import ClientSettings, ClusterSettings, ContextDetails, TokenSettings
from hsmctl.base.errors import UsageError
from hsmctl.base.settings.hints import ENTRIES, EXAMPLES, hint_lines, toml_hint
from hsmctl.base.settings.loader import read
from hsmctl.base.settings.values import _CLIENT_KEYS, _CLUSTER_KEYS, _KEYS, _TOKEN_KEYS, _UI_KEYS, _WAIVER_KEYS

KEYS = {
    "context": _KEYS,
    "tokens": _TOKEN_KEYS,
    "clients": _CLIENT_KEYS,
    "waivers": _WAIVER_KEYS,
    "ui": _UI_KEYS,
    "cluster": _CLUSTER_KEYS,
}


@pytest.mark.parametrize("table", KEYS)
def test_every_key_has_an_example_that_is_accepted(table: str, tmp_path: Path) -> None:
    assert set(EXAMPLES[table]) == set(KEYS[table]) - ({*ENTRIES, "cluster"} if table == "context" else set())
    keys = [key for key in EXAMPLES[table] if key != "exec"]
    lines = hint_lines(toml_hint("add", *keys, table=table), "eu prod")[1:]
    if table == "cluster":
        lines += hint_lines(toml_hint("add", table="clients"), "eu prod")[1:]
    (tmp_path / "config.toml").write_text("\n".join(lines))
    assert list(read(tmp_path / "config.toml")) == ([] if table == "ui" else ["eu prod"])


@pytest.mark.parametrize(
    ("wrong", "head"),
    [
        ("context = 1", "[context.prod]"),
        ("context.eu = 1", "[context.eu]"),
        ('ui = "dark"', "[ui]"),
        ('ui.keys = ["f5"]', "[ui]"),
        ('[context.eu]\nclusters = "cluster-a2b3c4d5e6f"', "[context.eu]"),
        ('[context.eu]\nsubnets = ["subnet-1"]', "[context.eu]"),
        ('[context.eu.cluster.a]\npasswords = "x"', "[context.eu.cluster.a]"),
        ("[context.eu]\ncluster.a = 1", "[context.eu.cluster.orders]"),
        ('[context.eu]\npasswords = "x"', "[context.eu]"),
        ('[context.eu]\nclients = ["app1"]', "[[context.eu.clients]]"),
        ('[context.eu.tokens]\nname = "a"', "[[context.eu.tokens]]"),
        ('[context."eu.1"]\nwaivers = "NW-01"', '[[context."eu.1".waivers]]'),
    ],
)
def test_the_hint_for_a_value_of_the_wrong_type_is_valid(wrong: str, head: str, tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.write_text(wrong)
    with pytest.raises(UsageError) as refused:
        read(path)
    _, *toml = hint_lines(refused.value.hint)
    assert toml[0].strip() == head
    path.write_text("\n".join(toml))
    read(path)


@pytest.mark.parametrize(
    ("shown", "table"),
    [(ContextDetails, "context"), (TokenSettings, "tokens"), (ClientSettings, "clients"), (ClusterSettings, "cluster")],
)
def test_config_show_has_every_key(shown: type, table: str) -> None:
    assert set(KEYS[table]) <= {field.name for field in fields(shown)}
