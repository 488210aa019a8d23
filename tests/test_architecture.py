"""Tests the project's rules: imports at start-up, jobs with one place, top-level files and pinned packages."""

import ast
import re
import subprocess
import sys
from pathlib import Path

import pytest

import hsmctl

ROOT = Path(hsmctl.__file__).parents[1]
HEAVY = ("textual", "boto3", "botocore", "pkcs11", "paramiko", "rich", "cryptography", "moto", "hsmctl.lab")


@pytest.mark.parametrize("arguments", [["--version"], ["cluster", "list", "--help"], ["sync", "check", "--help"]])
def test_start_up_imports_no_slow_package(arguments: list[str]) -> None:
    code = (
        "import sys; from hsmctl.__main__ import main\n"
        f"sys.argv = ['hsmctl', *{arguments!r}]\n"
        "try: main()\n"
        "except SystemExit as end: assert not end.code, end.code\n"
        f"print('HEAVY', *[name for name in {HEAVY!r} if name in sys.modules])"
    )
    run = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert run.stdout.splitlines()[-1] == "HEAVY"


@pytest.mark.parametrize(
    ("pattern", "place"),
    [
        pytest.param(
            r'get_paginator|[nN]ext(Token|Marker)|"Marker"|ContinuationToken', "aws/control_plane.py", id="paging"
        ),
        pytest.param(r'get_partition_for_region|"aws-(cn|us-gov)|"arn:aws:', "aws/partition.py", id="partitions"),
        pytest.param(r"and [{][^}]*[}] more", "base/text_format.py", id="and N more"),
        pytest.param(
            r"([(,=]|in|or|from|return) ?(missing_key_)?label_conflicts[(]", "key/creating/labels.py", id="labels"
        ),
        pytest.param(r'"hsm[0-9]\w*[.]\w+"|[^b]"hsm[0-9]\w*"', "token/rules/hsm_types.py", id="HSM types"),
        pytest.param(
            r'"((EC )?P-[0-9]{3}|(EC )?secp[0-9]\w+|prime256v1|ecdsa-sha2-nistp[0-9]+|06052b8104\w+|06032b65\w+)"'
            r'|(== |!= |in [(])"(Ed|X)25519"',
            "agent/curves.py",
            id="curves",
        ),
        pytest.param(r"(^|[^A-Za-z_])Note([[].*[]])?[(]", "state/rules/notes.py", id="declarations of notes"),
        # The agent must list keys on hosts that have only the standard library.
        pytest.param(r"len[(].*[)] < 0x80|bytes[(][[].*len[(].*[]][)] [+]", "agent/object_reader.py", id="DER by hand"),
    ],
)
def test_a_job_is_done_in_one_place(pattern: str, place: str) -> None:
    search = ["git", "grep", "-lE", pattern, "hsmctl/*.py", "screens/*.py", ":!hsmctl/lab"]
    files = subprocess.run(search, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
    assert files == [f"hsmctl/{place}"]


INPUT_PARSERS = r"(cls|[A-Z_]\w+)\.(of|at|all_of)|\w+_of_inputs|removal_of|.*\.(replica|open_token)"
RAW_INPUT_READERS = {
    "_names_key_with_problem": "searches all texts of any step",
    "_named_by": "searches all texts of any step",
    "has_reason": "the action declares the name",
    "step_tags": "the names are the operator's",
    "typed_commands": "prints them",
    "without_waiting": "stores all but one",
}


def raw_reads(node):
    """Yields each `.inputs` that is neither parsed, nor stored again as `inputs=`."""
    passed_on = []
    if isinstance(node, ast.Call):
        passed_on = [node.func, *(node.args if re.fullmatch(INPUT_PARSERS, ast.unparse(node.func)) else ())]
    elif isinstance(node, ast.keyword) and node.arg == "inputs":
        passed_on = [node.value]
    for child in ast.iter_child_nodes(node):
        is_merged = child in passed_on and isinstance(child, ast.Dict)
        for part in child.values if is_merged else [child]:
            is_inputs = isinstance(part, ast.Attribute) and part.attr == "inputs"
            if is_inputs and child not in passed_on and ast.unparse(part.value) != "token":  # a `ChangedToken`
                yield part
            yield from raw_reads(part)


def test_inputs_of_steps_and_checks_are_read_through_their_classes() -> None:
    search = ["git", "grep", "-lF", ".inputs", "hsmctl/*.py", "screens/*.py", ":!hsmctl/base"]
    readers = set()
    for file in subprocess.run(search, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split():
        for statement in ast.parse((ROOT / file).read_text()).body:
            members = statement.body if isinstance(statement, ast.ClassDef) else [statement]
            readers |= {getattr(member, "name", file) for member in members if any(raw_reads(member))}
    assert readers == set(RAW_INPUT_READERS)


DETAILS_READERS = {f"hsmctl/state/rules/{name}.py" for name in ("notes", "memory_file", "earlier_releases")}
FINDINGS = r"(.*[._])?finding|problem\.reading|StoredFinding"
"""A finding has `details` of its own."""


def owners_of_details(tree):
    """Yields what each `.details` is read from, and what each `details=` is passed to or replaced in."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute) and node.attr == "details":
            yield ast.unparse(node.value)
        elif isinstance(node, ast.MatchClass) and "details" in node.kwd_attrs:
            yield ast.unparse(node.cls)
        elif isinstance(node, ast.Call) and any(keyword.arg == "details" for keyword in node.keywords):
            yield ast.unparse(node.args[0] if ast.unparse(node.func) == "replace" else node.func)


def test_the_details_of_observations_are_touched_only_through_the_notes() -> None:
    search = ["git", "grep", "-lE", r"[.]details|details=", "hsmctl/*.py", "screens/*.py"]
    files = subprocess.run(search, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
    owners = ((file, owner) for file in files for owner in owners_of_details(ast.parse((ROOT / file).read_text())))
    assert {file for file, owner in owners if not re.fullmatch(FINDINGS, owner)} == DETAILS_READERS


def test_the_top_level_holds_only_the_agreed_files() -> None:
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
    top = {path.split("/")[0] for path in listed if not path.startswith(".")}
    assert top == {"pyproject.toml", "README.md", "hsmctl", "screens", "tests", "scripts"}


def test_no_shipped_file_names_a_package_index() -> None:
    pinned = (ROOT / "scripts" / "constraints.txt").read_text()
    assert "://" not in pinned
    assert all("==" in line for line in pinned.splitlines() if line)
