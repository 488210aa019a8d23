"""Tests help texts, their examples, the pages of the manual and the JSON schemas."""

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import click
import pytest
from support.access.approval_files import write_bundle, write_key
from support.command_run import SCRATCH, hsmctl
from support.net.connectivity import scenario
from support.world import World, customer_ca

from hsmctl import __version__
from hsmctl.app.root import DAILY, NOUNS, root
from hsmctl.base.errors import ExitCode
from hsmctl.base.manual_pages import SECTIONS
from hsmctl.cli.verb import Noun, Verb

pytestmark = pytest.mark.extended


def walk(command: click.Command | None, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Noun | Verb]]:
    """A command and all commands below it, each with the words that call it."""
    assert isinstance(command, Noun | Verb)
    yield path, command
    if isinstance(command, Noun):
        for below in command.verbs:
            yield from walk(below, (*path, str(below.name)))


def everything() -> Iterator[tuple[tuple[str, ...], Noun | Verb]]:
    context = click.Context(root)
    for noun in NOUNS:
        yield from walk(root.get_command(context, noun), (noun,))


def commands() -> Iterator[tuple[str, ...]]:
    yield from (path for path, _ in everything())


def examples() -> Iterator[str]:
    for _, command in everything():
        assert command.examples
        if isinstance(command, Verb):
            yield from command.examples


@pytest.mark.parametrize("command", [(), *commands()], ids=" ".join)
def test_help_ends_with_examples(command: tuple[str, ...]) -> None:
    ran = hsmctl(World(), *command, "--help")

    assert (ran.code, ran.err) == (0, "")
    heading = ran.out.splitlines().index("EXAMPLES")
    shown = ran.out.splitlines()[heading + 1 :]
    assert shown
    assert all("hsmctl" in line for line in shown)


PRIVATE_WORDS = re.compile(
    r"\b(replicas?|(?<!backup )(?<!recovery )drills?|(cluster's|whole) table|table of (a|the) cluster"
    r"|(on|from|to|by) (a|the) token(?! of the context)|token of (a|the) cluster|the token's(?! name)"
    r"|policy of a role|(this|the other) roles?)\b",
    re.IGNORECASE,
)
"""An HSM is no replica, a cluster is not "the token", its section no table, a restore test no drill."""


def test_help_uses_the_words_of_an_aws_operator() -> None:
    found = []
    for path, command in everything():
        for text in (command.help, *(getattr(parameter, "help", "") for parameter in command.params)):
            prose = " ".join(re.sub(r"--[a-z-]+", "", text or "").split())
            found += [f"{' '.join(path)}: {match[0]}" for match in PRIVATE_WORDS.finditer(prose)]

    assert found == []


@cache
def posture_files() -> Path:
    """A folder with the snapshots and the signed reports that the examples of `posture` name."""
    folder = SCRATCH.parent / "posture"
    folder.mkdir()
    write_key(folder / "auditor.pem")
    for name in ("monday.json", "friday.json"):
        hsmctl(World(), "posture", "snapshot", "--baseline", "--out", str(folder / name), folder=folder)
    sign = ("--sign", str(folder / "auditor.pem"))
    hsmctl(World(), "posture", "report", "--out", str(folder / "report.html"), *sign, folder=folder)
    shutil.copy(folder / "report.html.pem", folder / "signer.pem")
    return folder


@pytest.mark.parametrize("example", list(examples()))
def test_every_example_is_a_valid_command_line(example: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    words = shlex.split(example.removeprefix('eval "$(').split(" && ")[0].removesuffix(')"'))
    (tmp_path / "config.toml").write_text("[context.prod]\n")
    (tmp_path / "net.json").write_text(json.dumps(scenario("same-vpc")))
    (tmp_path / "friday.toml").write_text('title = "Friday"')
    write_bundle(tmp_path / "approve-bob.json")
    write_key(tmp_path / "alice.pem")
    (tmp_path / "clients-ca.pem").write_text(customer_ca())
    monkeypatch.chdir(tmp_path)
    if "posture" in words:
        shutil.copytree(posture_files(), tmp_path, dirs_exist_ok=True)
    ran = hsmctl(World(), *words[1:], folder=tmp_path)

    assert words[0] == "hsmctl"
    critical = "-o nagios" in example and "CRITICAL" in ran.out  # the same code as a usage error
    elsewhere = "ui: it needs a terminal" in ran.err or ("--hkdf" in words and "CloudHSM" in ran.err)
    assert critical or elsewhere or ran.code not in (ExitCode.USAGE, ExitCode.BUG)


@pytest.mark.parametrize("example", list(examples()))
def test_an_example_has_no_characters_that_a_shell_would_interpret(example: str) -> None:
    outside_quotes = re.sub(r"'[^']*'|\"[^\"]*\"", "", example.replace(" && ", " ").replace(" < ", " "))
    assert not set(outside_quotes) & set(";*?[]<>()&|$`{}#~!")


def test_the_program_alone_shows_a_screenful_that_names_every_noun() -> None:
    ran = hsmctl(World())
    lines = ran.err.splitlines()
    assert (ran.code, ran.out) == (ExitCode.USAGE, "")
    assert len(lines) <= 24
    assert max(map(len, lines)) <= 80
    assert set(NOUNS) <= set(re.findall(r"\w+", ran.err))
    assert "Usage: hsmctl hsm" in hsmctl(World(), "hsm").err


def test_help_begins_with_the_daily_commands() -> None:
    first = hsmctl(World(), "--help").out.split("\n\n")[2].splitlines()
    assert [line.strip().split("  ")[0] for line in first] == ["Daily commands:", *DAILY]
    assert {tuple(name.split()) for name in DAILY} <= set(commands())


@pytest.mark.parametrize(
    ("command", "name", "description"),
    [
        ((), "journal", "Verify the journal"),
        (("key",), "derive", "Derive a secret"),
        (("key", "generate"), "--attr", "Set an attribute"),
        (("hsm", "remove"), "--allow-outage", "Options that override"),
        (("hsm", "list"), "--help-all", "--endpoint-url"),
    ],
)
def test_help_names_what_is_rare_and_help_all_describes_it(
    command: tuple[str, ...], name: str, description: str
) -> None:
    short, full = (hsmctl(World(), *command, option).out for option in ("--help", "--help-all"))
    assert name in short
    assert description not in short
    assert description in full


@pytest.mark.parametrize(
    ("alias", "name"),
    [
        ("user mfa enroll", "user mfa enrol"),
        ("backup undelete", "backup restore"),
        ("lab destroy", "lab reset"),
        ("key create", "key generate"),
        ("hsm delete", "hsm remove"),
        ("key ls", "key list"),
    ],
)
def test_an_alias_is_the_same_command(alias: str, name: str) -> None:
    by_alias, by_name = (hsmctl(World(), *words.split(), "--help").out.partition("\n")[2] for words in (alias, name))
    assert by_alias == by_name != ""


def test_every_shared_option_is_shown_once() -> None:
    out = hsmctl(World(), "sync", "check", "--help-all").out
    assert out.count("--endpoint-url") == 1
    assert out.index("--timeout") < out.index("Options of every command") < out.index("--lab")


def test_required_options_come_first_and_overrides_of_safety_checks_last() -> None:
    out = hsmctl(World(), "key", "wrap", "--help-all").out
    assert (
        out.index("--out FILE") < out.index("--algorithm") < out.index("Options that override") < out.index("--break")
    )


def test_only_checks_offer_the_formats_of_checks() -> None:
    assert "nagios" in hsmctl(World(), "sync", "check", "--help").out
    assert "nagios" not in hsmctl(World(), "cluster", "list", "--help").out


def test_the_version_is_printed_by_option_and_command() -> None:
    assert hsmctl(World(), "-v", "--version").out == hsmctl(World(), "version").out == f"hsmctl {__version__}\n"


def test_help_of_a_command_is_its_help_text() -> None:
    assert hsmctl(World(), "help", "sync", "check").out == hsmctl(World(), "sync", "check", "--help").out
    unknown = hsmctl(World(), "help", "sync", "chekc")
    assert (unknown.code, unknown.err.splitlines()[1]) == (ExitCode.USAGE, "hint: did you mean check?")


@pytest.mark.parametrize("name", ["cluster.list", "cluster.list@1", "hsmctl/cluster.list@1"])
def test_a_schema_is_printed_by_any_form_of_its_name(name: str) -> None:
    assert hsmctl(World(), "help", "schema", name).document["title"] == "cluster.list@1"


def test_an_unknown_schema_is_a_usage_error_with_the_nearest_name() -> None:
    ran = hsmctl(World(), "help", "schema", "cluster.lst")
    assert (ran.code, ran.err.splitlines()[1]) == (ExitCode.USAGE, "hint: did you mean cluster.list@1?")


def test_pages_and_named_sections_are_listed_with_title_and_first_sentence() -> None:
    listed = {entry["topic"]: entry for entry in hsmctl(World(), "help", "-o", "json").document["data"]}
    says = "Look up the environment variables that hsmctl reads."
    title = "Environment variables"
    assert listed["environment"] == {"topic": "environment", "title": title, "says": says, "page": "configuration"}
    assert (listed["net"]["title"], listed["net"]["page"]) == ("Network", "net")
    assert set(listed) <= set(re.findall(r"[\w-]+", hsmctl(World(), "help").out))


@pytest.mark.parametrize("name", SECTIONS)
def test_the_name_of_a_released_page_shows_its_section(name: str) -> None:
    section = SECTIONS[name]
    title, first, *_, last, pointer = hsmctl(World(), "help", name).out.split("\n\n")
    page = hsmctl(World(), "help", section.page).out
    assert f"\n#{title}\n\n{first}\n" in page
    assert page.endswith(f"{last}\n") or f"{last}\n\n## " in page
    assert pointer == f"This is a section of `hsmctl help {section.page}`.\n"


@pytest.mark.parametrize(
    ("topic", "title"), [("runbook", "Runbook"), ("team", "Teams"), ("terraform", "Terraform, CloudFormation and CDK")]
)
def test_a_released_topic_that_is_now_a_page_keeps_its_title(topic: str, title: str) -> None:
    assert hsmctl(World(), "help", topic).out.startswith(f"# {title}\n")


def test_a_misspelt_section_gets_the_nearest_name() -> None:
    assert hsmctl(World(), "help", "verdcts").err.splitlines()[1] == "hint: did you mean verdicts?"
