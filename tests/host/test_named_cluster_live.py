"""Proves in a lab with an original and its restored copy that every answer comes from the cluster that was named."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.forked_runs import ANY, Ended, data, hsmctl, shell
from support.lab.original_and_copy import HOSTS, OriginalAndCopy, original_and_copy

STARTS = Path("starts")
"""The hosts on which cloudhsm-cli was started for more than its version, one on each line."""
UNKNOWN = (3,)
READERS = {
    "user list {}": UNKNOWN,
    "quorum status {}": UNKNOWN,
    "mtls status {}": UNKNOWN,
    "user delete only_here --cluster {} --dry-run": UNKNOWN,
    "sync check {}": UNKNOWN,
    "sync watch {} --via host --count 1 --timeout 2m": UNKNOWN,
    "status {} --host --timeout 2m -o wide": (1, 3, 6),
    "kms store preflight {}": (1, 3, 6),
    "key lint {} --timeout 2m": (6,),
    "posture check {} -o json": (1, 3, 6),
}
"""Commands that read through a client host, with their exit codes if no host serves the cluster."""


@pytest.fixture(scope="module")
def lab() -> Iterator[OriginalAndCopy]:
    """Each cluster has a user and a key of its own."""
    with original_and_copy() as lab:
        pin = f"admin:{lab.password_file('admin').read_text().strip()}"
        for host, cluster in zip(HOSTS, (lab.original, lab.copy), strict=True):
            program = lab.installations[host].bin / "cloudhsm-cli"
            create = f"user create --username {mark(cluster)} --role crypto-user --password only-a-test"
            shell(f"{program} {create}", CLOUDHSM_ROLE="admin", CLOUDHSM_PIN=pin)
            hsmctl(f"key generate AES {cluster} --label {mark(cluster)}")
            note_start = f'[ "$1" = --version ] || echo {host} >> {STARTS.absolute()}'
            program.write_text(program.read_text().replace("\n", f"\n{note_start}\n", 1))
        yield lab


def mark(cluster: str) -> str:
    return cluster.replace("cluster-", "of_")


def run(line: str) -> tuple[Ended, set[str]]:
    STARTS.write_text("")
    return hsmctl(line, ANY), set(STARTS.read_text().split())


def each_way(lab: OriginalAndCopy) -> tuple[tuple[str, str], ...]:
    return (lab.original, lab.copy), (lab.copy, lab.original)


def reader_line(reader: str, cluster: str) -> str:
    return reader.format(cluster).replace("only_here", mark(cluster))


@pytest.mark.parametrize("reader", READERS)
def test_only_the_host_that_serves_the_cluster_is_asked(lab: OriginalAndCopy, reader: str) -> None:
    for cluster, other in each_way(lab):
        lab.point("app1", other)
        lab.point("app2", cluster)
        ended, hosts = run(reader_line(reader, cluster))
        assert hosts == {"app2"}, ended.text
        assert mark(other) not in ended.text


@pytest.mark.parametrize("reader", READERS)
def test_without_such_a_host_the_answer_is_unknown(lab: OriginalAndCopy, reader: str) -> None:
    for cluster, other in each_way(lab):
        lab.point("app1", other)
        lab.point("app2", other, cluster)
        ended, hosts = run(reader_line(reader, cluster))
        assert (hosts, ended.code in READERS[reader]) == (set(), True), ended.text
        assert f"app1 serves {other}" in " ".join(ended.text.split())


def test_users_and_keys_are_those_of_the_named_cluster_and_a_named_host_is_checked_too(lab: OriginalAndCopy) -> None:
    for cluster, other in each_way(lab):
        lab.point("app1", other)
        lab.point("app2", cluster)
        hsmctl(f"user list {cluster}", says=mark(cluster))
        assert mark(other) not in hsmctl(f"key list {cluster}", says=mark(cluster)).text
        for reader in ("user list", "sync check", "sync check --via each-hsm"):
            hsmctl(f"{reader} {cluster} --client app1", UNKNOWN, f"app1 serves {other}")


def test_a_comparison_and_a_file_for_support_say_what_was_not_read(lab: OriginalAndCopy) -> None:
    lab.point("app1", lab.copy)
    lab.point("app2", lab.original)
    diff = f"sync diff {lab.original} {lab.copy} --timeout 2m"
    users = data(diff, "facts[?kind == 'user' && !same].[what, first, second]", ANY)
    assert users == [[mark(lab.original), "crypto-user", "–"], [mark(lab.copy), "–", "crypto-user"]]
    lab.point("app2", lab.copy)
    assert data(diff, "facts[?kind == 'user'].first | [0]", ANY) is None
    written = hsmctl(f"sync evidence {lab.original} --out case.json", says=f"app1 serves {lab.copy}")
    assert "the keys could not be read" in written.out


def test_a_variable_on_the_host_does_not_lead_to_another_cluster(lab: OriginalAndCopy, monkeypatch) -> None:
    lab.point("app1", lab.original)
    lab.point("app2", lab.copy)
    monkeypatch.setenv("CLOUDHSM_CONFIG_FILENAME", str(lab.installations["app2"].configuration("cli")))
    hsmctl(f"user list {lab.original}", says=mark(lab.original))


def test_the_advice_makes_a_host_serve_the_cluster(lab: OriginalAndCopy) -> None:
    for host in HOSTS:
        lab.point(host, lab.copy)
    advice = hsmctl(f"user list {lab.original}", UNKNOWN).err.rpartition("hsmctl ")[2]
    hsmctl(advice)
    assert data(f"user list {lab.original}", "host") == "app1"
