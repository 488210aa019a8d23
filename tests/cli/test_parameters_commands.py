"""Tests old and better names of options, and the cluster as an argument and as --cluster."""

from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, World

from hsmctl.app.root import NOUNS, root
from hsmctl.base.errors import ExitCode
from hsmctl.cli.verb import Noun, Verb


def verbs(command: click.Command | None) -> Iterator[Verb]:
    if isinstance(command, Noun):
        for below in command.verbs:
            yield from verbs(below)
    elif isinstance(command, Verb):
        yield command


def test_every_command_for_a_cluster_has_the_option() -> None:
    for noun in NOUNS:
        for verb in verbs(root.get_command(click.Context(root), noun)):
            parameters = verb.get_params(click.Context(verb))
            if any(each.name in ("cluster", "clusters") for each in parameters):
                assert any("--cluster" in each.opts for each in parameters), verb


@pytest.mark.parametrize(
    "words",
    [
        ["hsm", "list", CLUSTER],
        ["hsm", "list", "--cluster", CLUSTER],
        ["hsm", "list", "--cluster=lab"],
        ["token", "list", CLUSTER],
        ["token", "list", "--cluster", "lab"],
    ],
)
def test_a_cluster_is_given_in_either_way(words: list[str]) -> None:
    assert set(HSMS) <= set(hsmctl(World(), *words, "-o", "name").out.split())


def test_the_option_leaves_the_other_arguments_to_the_command() -> None:
    plan = hsmctl(World(), "cluster", "tag", "owner=payments", "--cluster", CLUSTER, "--dry-run")
    assert plan.code == ExitCode.OK
    assert "set tags owner=payments" in plan.out
    assert hsmctl(World(), "status", "--cluster", CLUSTER, "--cluster", "lab").code != ExitCode.USAGE


def test_a_cluster_in_both_ways_is_a_usage_error() -> None:
    ran = hsmctl(World(), "hsm", "list", CLUSTER, "--cluster", "lab")
    assert ran.code == ExitCode.USAGE
    assert "unexpected extra argument" in ran.err


def test_an_output_file_is_given_by_the_same_option(tmp_path: Path) -> None:
    for number, words in enumerate((["metrics", "write"], ["net", "collect", "--client", "10.0.0.9"])):
        file = tmp_path / f"{number}.prom"
        assert hsmctl(World(), *words, "--out", str(file)).code != ExitCode.USAGE
        assert file.is_file()


def test_a_second_name_of_an_option_works_and_is_not_shown() -> None:
    for name in ("--cluster-id", "--cluster"):
        assert hsmctl(World(), "hsm", "list", name, CLUSTER).code == ExitCode.OK
    shown = hsmctl(World(), "hsm", "list", "--help-all").out.partition("EXAMPLES")[0]
    assert "--cluster CLUSTER" in shown
    assert "--cluster-id" not in shown


def test_describe_is_show() -> None:
    assert hsmctl(World(), "cluster", "describe").out == hsmctl(World(), "cluster", "show").out
    assert hsmctl(World(), "quorum", "describe").code == ExitCode.USAGE
