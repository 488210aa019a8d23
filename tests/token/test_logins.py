"""Which token gets which typed password."""

from __future__ import annotations

from support.world import World

from hsmctl.base.secret import Secret
from hsmctl.base.settings import Context
from hsmctl.base.settings_entries import TokenEntry


def test_a_typed_password_goes_only_to_the_same_user_of_the_same_cluster() -> None:
    clusters = {"a": "", "b": "", "ours": "cluster-1", "theirs": "cluster-2", "theirs-too": "cluster-2"}
    tokens = [TokenEntry(name=name, module="/x.so", user="ops", cluster=cluster) for name, cluster in clusters.items()]
    without_user = TokenEntry(name="plain", module="/x.so")
    context = Context(name="t", user="ops", clusters=("cluster-1",), tokens=(*tokens, without_user))
    connection = World().hsmctl(context, ask=Secret)

    assert [connection.login(each).password.reveal() for each in connection.token_replicas()] == [
        f"password of {name}"
        for name in ("ops on a", "ops on b", "ops", "ops on cluster-2", "ops on cluster-2", "plain")
    ]
