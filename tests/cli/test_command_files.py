"""Every command that writes a file follows the rule for output files."""

import re
import shlex
from pathlib import Path

import click
import pytest
from support.access.approval_files import write_key
from support.command_parameters import EVERY, OUTPUTS
from support.command_run import hsmctl
from support.world import World, seed_keys

from hsmctl.base.errors import ExitCode
from hsmctl.cli.parameters import OutputPath
from hsmctl.cli.verb import Verb

WRITES = re.compile(r"(^|-)out$|^--save-|\b(write|save)\b.* (file|folder)\b|file to write|output file", re.IGNORECASE)
"""Matches the name or the help text of a parameter for an output."""
NOT_ONE_FILE = {
    ("cluster activate", "--sink"): "a file or a keyring; the file is created exclusively",
    ("cluster up", "--ca-key-out"): "may exist when the command is run again; the file is created exclusively",
    ("key data-key generate", "--plaintext"): "a file or standard output; the command checks the file as an output",
    ("key data-key decrypt", "--plaintext"): "a file or standard output; the command checks the file as an output",
    ("integration plan", "--csr-out"): "a folder",
    ("integration apply", "--csr-out"): "a folder",
    ("lab clone-for", "--out"): "a folder that must be empty",
    ("metrics unit", "--out"): "a folder",
    ("metrics unit", "--file"): "written later, by metrics write",
}


def test_every_parameter_for_an_output_is_declared_as_one() -> None:
    undeclared = {
        (path, each.opts[0])
        for path, _, each in EVERY
        if not isinstance(each.type, OutputPath | click.types.BoolParamType)
        and (WRITES.search(each.opts[0]) or WRITES.search(getattr(each, "help", None) or ""))
    }
    assert undeclared - NOT_ONE_FILE.keys() == set()


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize(("path", "command", "output"), OUTPUTS, ids=[f"{a} {c.opts[0]}" for a, _, c in OUTPUTS])
def test_a_key_in_place_of_an_output_stays(folder: Path, path: str, command: Verb, output: click.Parameter) -> None:
    assert isinstance(output.type, OutputPath)
    option = output.opts[0] if isinstance(output, click.Option) else ""
    example = next((each for each in command.examples if option in each), command.examples[0])
    words = shlex.split(example)[1:]
    words = words[words.index(path.split()[0]) :]
    for word in words:
        if re.fullmatch(r"[\w.-]+\.\w{3}", word):
            (folder / word).touch()
    words = [*words, option] if option else path.split()
    for ending in ("", *output.type.kind.beside):
        key = folder / f"planted{ending}"
        key.write_bytes(content := b"-----BEGIN PRIVATE KEY-----\n" + b"A" * 64 + b"\n-----END PRIVATE KEY-----\n")
        ran = hsmctl(World(), *words, "planted", folder=folder / "state")
        assert ran.code == output.type.kind.refusal.exit_code
        assert re.match(rf"hsmctl: .*{key.name}: (the file exists|it holds a private or secret key)\n", ran.err)
        assert key.read_bytes() == content
        key.unlink()


def test_a_report_does_not_replace_the_key_that_signs_it(folder: Path) -> None:
    write_key(folder / "audit.html.pem")
    ran = hsmctl(World(), "posture", "report", "--out", "audit.html", "--sign", "./audit.html.pem")
    assert (ran.code, ran.err.splitlines()[0]) == (5, "hsmctl: audit.html.pem: it is an input of this command")
    assert [each.name for each in folder.iterdir()] == ["audit.html.pem"]


@pytest.mark.parametrize(
    "line",
    [
        "posture report --out audit.html --sign key.pem",
        "posture snapshot --out now.json",
        "sync check --save-baseline keys.json",
        "metrics write hsmctl.prom",
        *(f"metrics {name} --out file" for name in ("container", "dashboard", "deployment", "rules", "targets")),
    ],
)
def test_a_command_replaces_its_earlier_output(folder: Path, line: str) -> None:
    write_key(folder / "key.pem")
    first = hsmctl(World(), *line.split())
    files = {each.stat().st_ino for each in folder.iterdir()}
    assert hsmctl(World(), *line.split()).code == first.code
    assert first.code in (ExitCode.OK, ExitCode.NO, ExitCode.PARTIAL)
    assert {each.stat().st_ino for each in folder.iterdir()} != files


def test_a_baseline_that_is_compared_is_renewed_only_while_nothing_is_lost(folder: Path) -> None:
    hsmctl(World(keys=seed_keys(4)), "sync", "check", "--save-baseline", "keys.json")
    rolling = ("sync", "check", "--baseline", "keys.json", "--save-baseline", str(folder / "keys.json"))
    assert hsmctl(World(keys=seed_keys(5)), *rolling).code == ExitCode.OK
    for _ in range(2):
        ran = hsmctl(World(keys=seed_keys(4)), *rolling)
        assert ran.code == ExitCode.NO
        assert "was not updated" in ran.err
