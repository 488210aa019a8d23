"""Tests that a cluster's name works wherever its id does, and that an unknown or ambiguous name is refused."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import FakePlane, World, three_hsms

from hsmctl.base.errors import ExitCode

ONE = replace(three_hsms(), tags={"Name": "prod"})
OTHER = replace(three_hsms(), cluster_id="cluster-bbbbbbbbbbb", hsms=(), tags={"Name": "test"})
TWIN = replace(OTHER, cluster_id="cluster-ccccccccccc")


@pytest.mark.parametrize(
    "words",
    [
        ("hsm", "list"),
        ("cluster", "show"),
        ("backup", "list"),
        ("key", "list"),
        ("status", "--no-reach"),
        ("sync", "check", "--via", "lab-node"),
        ("cluster", "tag", "--dry-run"),
    ],
    ids=" ".join,
)
def test_commands_accept_a_name_instead_of_an_id(words: tuple[str, ...]) -> None:
    told = []
    for which in ("prod", ONE.cluster_id):
        rest = ("a=b",) if "tag" in words else ()
        ran = hsmctl(World(plane=FakePlane(ONE, OTHER)), *words, which, *rest, "-o", "json")
        assert ran.out, ran.err
        document = ran.document
        told.append((ran.code, {**document, "generated_at": None}))
    assert told[0] == told[1]


def test_options_accept_a_name() -> None:
    world = World(plane=FakePlane(ONE, OTHER))
    assert hsmctl(world, "token", "list", "--cluster", "nobody").code == ExitCode.CONFLICT
    assert ONE.cluster_id in hsmctl(world, "hsm", "replace", ONE.hsms[0].hsm_id, "--cluster", "prod", "--dry-run").out


@pytest.mark.parametrize(
    ("name", "says"),
    [("nobody", f"available clusters: {ONE.cluster_id} (prod)"), ("test", "2 clusters are named test")],
)
@pytest.mark.parametrize("words", [("hsm", "list"), ("cluster", "delete"), ("status",)], ids=" ".join)
def test_an_unknown_or_ambiguous_name_is_refused_and_the_clusters_are_listed(
    words: tuple[str, ...], name: str, says: str
) -> None:
    world = World(plane=FakePlane(ONE, OTHER, TWIN))
    ran = hsmctl(world, *words, name)
    assert ran.code in (ExitCode.CONFLICT, ExitCode.UNKNOWN)
    assert says in ran.err + ran.out
    assert OTHER.cluster_id in ran.err + ran.out


def test_an_unknown_id_is_not_found() -> None:
    ran = hsmctl(World(plane=FakePlane(ONE)), "hsm", "list", "cluster-zzzzzzzzzzz")
    assert ran.code == ExitCode.CONFLICT
    assert "cluster-zzzzzzzzzzz not found" in ran.err


def test_a_command_without_its_cluster_lists_the_names_and_the_option() -> None:
    ran = hsmctl(World(plane=FakePlane(ONE, OTHER)), "cluster", "show")
    assert f"{ONE.cluster_id} (prod)" in ran.err
    assert "--cluster" in ran.err
