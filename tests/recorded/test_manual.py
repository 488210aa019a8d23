"""The manual names everything there is, and its examples run and print what it shows."""

import os
import re
import shlex
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from support import fork_server
from support.pasted_examples import LAB_WITHOUT_KEYS, examples, paste
from support.shown_output import (
    Example,
    blocks_by_procedure,
    compared_procedures,
    compares_output,
    first_mismatch,
    is_about_lab,
)

import hsmctl
from hsmctl.app.commands.help import CHAPTERS
from hsmctl.app.root import root
from hsmctl.base.errors import ExitCode
from hsmctl.base.manual_pages import DEVELOPER_PAGES, SECTIONS, anchor, manual_text
from hsmctl.base.settings.keys import CLIENT_KEYS, CONTEXT_KEYS, TOKEN_KEYS, UI_KEYS
from hsmctl.cluster.io.certificate_chain import PUBLISHED_ROOTS
from hsmctl.net.rules.finding import FindingCode
from hsmctl.screens.state.commands.command_list import ALL

pytestmark = pytest.mark.extended

MANUAL = Path(hsmctl.__file__).parent / "manual"
PAGES = {path.stem: path.read_text() for path in sorted(MANUAL.glob("*.md"))}
TEXTS = PAGES | {"README": (Path(__file__).parents[2] / "README.md").read_text()}
RELEASED_COMMITS = re.findall(r"\b([0-9a-f]{7})[0-9a-f]?\b", PAGES["releasing"])
ADD_KEYS = ("lab", "keys", "certificates", "key-tasks", "README")
"""These run last, because the others show the number of keys in a new lab. The README replaces the lab."""
HAS_OWN_CONTEXT = "key-tasks"
"""This page makes an ordinary context."""
CONTEXT = click.Context(root, info_name="hsmctl")


def commands(group: click.Group, path: str = "") -> Iterator[tuple[str, click.Command]]:
    """Every command by its name."""
    for name in group.list_commands(CONTEXT):
        command = group.get_command(CONTEXT, name)
        assert command
        yield from commands(command, f"{path}{name} ") if isinstance(command, click.Group) else [(path + name, command)]


def choices(noun: str, verb: str, name: str) -> list[str]:
    """The values that a parameter takes."""
    group = root.get_command(CONTEXT, noun)
    assert isinstance(group, click.Group)
    command = group.get_command(CONTEXT, verb)
    assert command
    (found,) = [each for each in command.params if name in (each.name, *each.opts, f"{each.name}".removesuffix("s"))]
    return [str(each) for each in found.type.to_info_dict()["choices"]]


def blocks_on_lab(name: str) -> list[list[Example]]:
    """The blocks of a page that this file runs: those about the lab, and those whose page sets up their context."""
    in_own_context = examples(TEXTS["README"].split("\n## ")[1]) + examples(TEXTS[HAS_OWN_CONTEXT])
    return [block for block in examples(TEXTS[name]) if is_about_lab(block) or block in in_own_context]


@pytest.mark.parametrize("name", PAGES)
def test_a_page_begins_with_its_title_and_what_it_answers(name: str) -> None:
    title, empty, says, after = PAGES[name].split("\n")[:4]
    assert title.startswith("# ")
    assert (empty, after) == ("", "")
    assert says.endswith(".")
    assert ". " not in says


def test_the_index_has_every_command() -> None:
    listed = []
    for line in re.findall(r"(?m)^- .*", PAGES["commands"]):
        noun, *verbs = re.findall("`(.*?)`", line)
        listed += [f"{noun} {verb}" for verb in verbs] or [noun]
    assert listed == [name for name, _ in commands(root)], "run scripts/manual"


@pytest.mark.parametrize(
    ("page", "words"),
    [
        ("net", FindingCode),
        ("posture", choices("key", "lint", "rule")),
        ("permissions", choices("iam", "policy", "policy_name")),
        ("output", [str(int(code)) for code in ExitCode]),
        ("configuration", [*CONTEXT_KEYS, *TOKEN_KEYS, *CLIENT_KEYS, *UI_KEYS]),
        ("ui", [command.name for command in ALL]),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_page_names_all_that_there_is(page: str, words: list[str]) -> None:
    named = set(re.findall(r"[\w-]+", PAGES[page]))
    assert not [word for word in words if word not in named]


@pytest.mark.parametrize("name", sorted(TEXTS.keys() - {"releasing"}))
def test_a_page_for_users_names_no_commit(name: str) -> None:
    assert not [commit for commit in RELEASED_COMMITS if commit in TEXTS[name]]


def test_the_source_names_releases_and_no_commits() -> None:
    sources = [path.read_text() for area in ("hsmctl", "screens") for path in (MANUAL.parents[1] / area).rglob("*.py")]
    assert "ee147d6" in RELEASED_COMMITS
    assert not [commit for commit in RELEASED_COMMITS if any(commit in source for source in sources)]


@pytest.mark.parametrize("name", sorted(PAGES.keys() - {"index", *DEVELOPER_PAGES}))
def test_the_index_says_what_each_page_is_for(name: str) -> None:
    assert f"({name}.md): {PAGES[name].splitlines()[2]}" in PAGES["index"], "run scripts/manual"


def test_help_lists_every_page() -> None:
    listed = [name for names in CHAPTERS.values() for name in names]
    assert sorted([*listed, *DEVELOPER_PAGES]) == sorted(PAGES)


def test_the_page_for_contributors_leads_to_the_developers_pages() -> None:
    page = (MANUAL.parents[1] / ".github" / "CONTRIBUTING.md").read_text()
    assert set(DEVELOPER_PAGES) <= set(re.findall(r"\(\.\./hsmctl/manual/([\w-]+)\.md\)", page)) <= set(PAGES)


@pytest.mark.parametrize("name", TEXTS)
def test_every_link_leads_to_a_heading_and_every_topic_exists(name: str) -> None:
    folder = MANUAL if name in PAGES else MANUAL.parents[1]
    for file, fragment in re.findall(r"\]\(([\w./-]*)(?:#([\w-]+))?\)", TEXTS[name]):
        text = (folder / file).read_text() if file else TEXTS[name]
        assert not fragment or fragment in map(anchor, re.findall(r"(?m)^#+ (.*)", text)), f"{file}#{fragment}"
    known = {*PAGES, *SECTIONS, *root.list_commands(CONTEXT), "schema"}
    assert set(re.findall(r"hsmctl\s+help\s+([a-z][\w-]*)", TEXTS[name])) <= known


def test_every_topic_that_a_message_names_exists() -> None:
    root_folder = MANUAL.parents[1]
    sources = [path.read_text() for area in ("hsmctl", "screens") for path in (root_folder / area).rglob("*.py")]
    named = {topic for source in sources for topic in re.findall(r"hsmctl help ([a-z][\w-]*)", source)}
    assert "runbook" in named
    assert named - {*PAGES, *SECTIONS, "schema"} == {"mfa"}  # the example of a search


def test_no_example_or_table_stands_twice() -> None:
    written = "\n".join(text for name, text in PAGES.items() if name != "commands")
    blocks = re.findall(r"(?ms)^```\w+\n.*?^```$", written) + re.findall(r"(?m)(?:^\|.*\n)+", written)
    assert not [block for block, count in Counter(blocks).items() if count > 1]


def test_every_check_is_listed() -> None:
    checks = [name for name, command in commands(root) if any("nagios" in str(each.help) for each in options(command))]
    assert checks
    assert not [name for name in checks if f"`{name}`" not in PAGES["output"]]


def options(command: click.Command) -> list[click.Option]:
    return [each for each in command.params if isinstance(each, click.Option)]


def test_every_variable_is_documented() -> None:
    sources = [path.read_text() for path in Path(hsmctl.__file__).parent.rglob("*.py") if "lab" not in path.parts]
    read = {name for source in sources for name in re.findall(r'"(HSMCTL_[A-Z_]+|NO_COLOR)"', source)}
    assert read
    assert not [name for name in read if name not in manual_text("environment")]


@pytest.mark.parametrize("name", TEXTS)
def test_every_example_is_a_command_with_options_that_it_takes(name: str) -> None:
    for line in (line for block in examples(TEXTS[name]) for line, *_ in block):
        for typed in re.findall(r"(?:^|\$\(|\s)hsmctl ([^|)]*)", line):
            parse(shlex.split(typed.replace("cluster init -", "cluster init run -")))


@pytest.mark.parametrize("name", TEXTS)
def test_no_command_has_a_comment(name: str) -> None:
    """At its prompt, zsh takes `#` and what follows for arguments."""
    lines = [example.line for block in examples(TEXTS[name]) for example in block]
    for block in re.findall(r"(?ms)^ *```(?:sh|bash|shell)\n(.*?)^ *```", TEXTS[name]):
        lines += block.splitlines()
    assert not [line for line in lines if re.search(r"(^|\s)#", line)]


def parse(words: list[str]) -> None:
    """Parse a command line as the program does; click raises an error for an unknown command or option."""
    command: click.Command = root
    while isinstance(command, click.Group):
        context = click.Context(command)
        _, words, _ = command.make_parser(context).parse_args(words)
        found = command.get_command(context, words[0]) if words else None
        assert found or command is not root or not words, words
        if found is None:
            return
        command, words = found, words[1:]
    context = click.Context(command)
    command.make_parser(context).parse_args(words)


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """Variables with a lab, which is gone afterwards."""
    folder = tmp_path_factory.mktemp("manual")
    places = {"HSMCTL_LAB_HOME": "state/lab", "HSMCTL_STATE_HOME": "state", "HSMCTL_CONFIG": "config.toml", "HOME": "."}
    aws = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_ENDPOINT_URL": "http://127.0.0.1:9"}
    found = {name: str(folder / place) for name, place in places.items()} | aws
    found |= {"PATH": f"{folder}:{Path(sys.executable).parent}:{os.environ['PATH']}", "LANG": "C.UTF-8"}
    found[fork_server.VARIABLE] = os.environ[fork_server.VARIABLE]
    found |= {name: value for name, value in os.environ.items() if name.startswith("LD_")}  # as the fork server has
    command = [sys.executable, Path(__file__).with_name("shell_server.py"), folder]
    with subprocess.Popen(command, env=found, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout.readline()
            subprocess.run(["hsmctl", "lab", "up"], env=found, check=True, capture_output=True)
            yield found
            subprocess.run(["hsmctl", "lab", "reset", "--yes"], env=found, check=True, capture_output=True)
        finally:
            server.kill()


@pytest.mark.parametrize("name", [*(name for name in TEXTS if name not in ("commands", *ADD_KEYS)), *ADD_KEYS])
def test_examples_of_the_lab_run_as_printed(name: str, environment: dict[str, str], tmp_path: Path) -> None:
    set_up = LAB_WITHOUT_KEYS if name == HAS_OWN_CONTEXT else ""
    paste(blocks_on_lab(name), environment, tmp_path, set_up)


def test_all_shown_output_is_compared() -> None:
    compared = compared_procedures()
    not_compared = []
    for name, text in TEXTS.items():
        on_lab = blocks_on_lab(name)
        for procedure, blocks in blocks_by_procedure(text).items():
            shows_output = any(example.shown for block in blocks if block not in on_lab for example in block)
            if shows_output and (name, procedure) not in compared:
                not_compared.append((name, procedure))
    assert not not_compared, "no test has @compares_output for these"


@pytest.mark.parametrize("name", TEXTS)
def test_output_stands_only_in_console_blocks(name: str) -> None:
    no_output = ("Host i-*", *PUBLISHED_ROOTS.values())  # an SSH configuration, and the fingerprint that AWS publishes
    for language, block in re.findall(r"(?ms)^ *```(\w*)\n(.*?)^ *```", TEXTS[name]):
        if language in ("", "text"):
            assert block.startswith(no_output)
        elif language != "console":
            assert not block.startswith("$ ")


def test_a_test_fails_if_it_leaves_out_the_output_of_its_procedure() -> None:
    test_without_commands = compares_output("clusters", "Retire a cluster")(lambda: None)
    with pytest.raises(AssertionError, match="the output was not compared"):
        test_without_commands()


@pytest.mark.parametrize("task", PAGES["key-tasks"].split("\n## ")[1:], ids=lambda task: task.partition("\n")[0])
def test_every_key_task_is_run_and_checked_by_another_program(task: str) -> None:
    blocks = examples(task)
    assert not re.search("--lab |python3? -m hsmctl", task)
    assert [line for block in blocks for line, shown, _ in block if shown and not line.startswith("hsmctl")]


@pytest.mark.parametrize(
    ("shown", "same"),
    [
        ("× 1 key is missing on hsm-aa5i7xjjx7a since 14:08\n  Next  wait", True),
        ("× 1 key is missing …", True),
        ("× 1 key is missing", False),
        ("× 2 keys are missing …", False),
        ("✓ 1 key is missing …", False),
        ("… missing … wait", True),
        ("… wait … missing …", False),
        ("1 key is missing …", False),
    ],
)
def test_shown_output_may_differ_only_in_ids_times_and_what_it_leaves_out(shown: str, same: bool) -> None:
    printed = "× 1 key is missing on hsm-mtbqym4hu3x\n  since 09:15\n  Next    wait\n"
    assert (first_mismatch(shown, printed) is None) is same


def test_the_progress_line_of_a_terminal_is_no_output() -> None:
    printed = "\r\x1b[K● status (1 s)\r\r\x1b[K● status (2 s)\r\r\x1b[K✓ No problems\n"
    assert first_mismatch("✓ No problems", printed) is None
