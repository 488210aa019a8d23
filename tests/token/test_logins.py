"""Which token gets which password."""

import os

from support.world import World

from hsmctl.base.secret import Prompt, PromptKind, Secret, Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry


def test_a_typed_password_goes_only_to_the_same_user_of_the_same_cluster() -> None:
    clusters = {"a": "", "b": "", "ours": "cluster-1", "theirs": "cluster-2", "theirs-too": "cluster-2"}
    tokens = [TokenEntry(name=name, module="/x.so", user="ops", cluster=cluster) for name, cluster in clusters.items()]
    without_user = TokenEntry(name="plain", module="/x.so")
    context = Context(name="t", user="ops", clusters=("cluster-1",), tokens=(*tokens, without_user))
    connection = World().hsmctl(context, ask=Secret)

    assert [connection.logins.get(each).password.reveal() for each in connection.replicas.tokens()] == [
        f"password of {name}"
        for name in ("ops on a", "ops on b", "ops", "ops on cluster-2", "ops on cluster-2", "plain")
    ]


def test_one_password_on_a_descriptor_serves_every_cluster_and_every_reader() -> None:
    reading, writing = os.pipe()
    os.write(writing, b"only-a-test\n")
    os.close(writing)
    source = Source(SourceKind.FD, (str(reading),))
    clusters = ("cluster-1", "cluster-2")
    tokens = [TokenEntry(name=name, module="/x.so", user="ops", password=source, cluster=name) for name in clusters]
    connection = World().hsmctl(Context(name="t", passwords={"ops": source}, tokens=tuple(tokens)))

    passwords = [connection.logins.get(replica).password for replica in connection.replicas.tokens()]
    passwords += [connection.logins.get(cluster).password for cluster in clusters]
    passwords += [
        connection.logins.secret_for_change(Prompt(PromptKind.PASSWORD, "ops"), cluster) for cluster in clusters
    ]
    os.close(reading)
    assert passwords == [Secret("only-a-test")] * 6
