"""Installs hsmctl as a user does, with the newest packages into an empty environment, and runs it elsewhere."""

import json
import os
import re
import shutil
import subprocess
import sys
import venv
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.forked_runs import require
from support.pasted_examples import LAB_WITHOUT_KEYS, examples, paste

import hsmctl

pytestmark = pytest.mark.extended

ROOT = Path(hsmctl.__file__).parents[1]
NOT_SOURCE = shutil.ignore_patterns(".*", "__pycache__")
TRAP = '\nassert "BUILDING" not in __import__("os").environ, "the build runs code of hsmctl"\n'
HEADLESS = """
import asyncio, sys
sys.path.append(sys.argv[1])
import hsmctl
from support import world
from hsmctl.screens.app import HsmctlApp
assert hsmctl.__file__.startswith(sys.prefix), hsmctl.__file__
async def main():
    app = HsmctlApp(world.hsmctl())
    async with app.run_test(size=(120, 40)) as pilot:
        async with asyncio.timeout(30):
            while "a2b3c4d5e6f" not in app.export_screenshot():
                await pilot.pause(0.1)
        print(app.export_screenshot())
asyncio.run(main())
"""
ON_SYSTEM = """
import sys
sys.platform = sys.argv.pop(1)
if sys.platform == "win32":
    sys.modules.update(dict.fromkeys(["fcntl", "grp", "pty", "pwd", "resource", "termios"]))
from hsmctl.__main__ import main
main()
"""


@pytest.fixture(scope="module")
def sdist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("shipped")
    source = folder / "source"
    for name in ("hsmctl", "screens"):
        shutil.copytree(ROOT / name, source / name, ignore=NOT_SOURCE)
    for name in ("pyproject.toml", "README.md"):
        shutil.copy(ROOT / name, source)
    with (source / "hsmctl" / "__init__.py").open("a") as file:
        file.write(TRAP)
    build_step(folder, "build", "--sdist", "--no-isolation", "--outdir", folder, source)
    (archive,) = folder.glob("*.tar.gz")
    return archive


@pytest.fixture(scope="module")
def installed(sdist: Path) -> Path:
    """An environment with nothing but hsmctl, and what that requires without extras."""
    return install(str(sdist), sdist.with_name("environment"))


@pytest.fixture(scope="module")
def installed_with_lab(sdist: Path) -> Path:
    """What the page on installation installs from a Git URL. The repository has the source as it is now."""
    repository = sdist.with_name("source")
    shutil.copy(ROOT / ".gitignore", repository)
    variables = home_variables(sdist.parent) | {"PATH": os.environ["PATH"]}
    for words in ("init", "add .", "-c user.name=test -c user.email=test@example.com commit -m source"):
        subprocess.run(["git", *words.split()], cwd=repository, env=variables, check=True, capture_output=True)
    page = (ROOT / "hsmctl" / "manual" / "installation.md").read_text()
    without_lab, requirement = sorted(set(re.findall(r"install '(.*URL)'", page)))
    assert without_lab == requirement.replace("[lab]", "")
    (example_url,) = re.findall(r"`(file:.*?)`", page)
    url = example_url.replace("/path/to/checkout", str(repository))
    return install(requirement.replace("URL", url), sdist.with_name("with-lab"))


@pytest.fixture
def reader_variables(installed_with_lab: Path, tmp_path: Path) -> Iterator[dict[str, str]]:
    """The variables of a shell that finds that installation. Its lab is gone afterwards."""
    variables = home_variables(tmp_path) | {"PATH": f"{installed_with_lab}/bin:{os.defpath}"}
    variables |= {name: value for name, value in os.environ.items() if name.startswith(("LD_", "HSMCTL_SOFTHSM"))}
    yield variables
    subprocess.run(["hsmctl", "lab", "reset", "--yes"], env=variables, check=True)


def build_step(folder: Path, *words: str | Path) -> None:
    subprocess.run([sys.executable, "-m", *words], cwd=folder, env={**os.environ, "BUILDING": "1"}, check=True)


def install(requirement: str, environment: Path) -> Path:
    """Install with pip's isolated build, and without the pins."""
    venv.create(environment, symlinks=True)
    build_step(environment, "pip", "--python", environment, "install", "--quiet", "--no-compile", requirement)
    return environment


def home_variables(home: Path) -> dict[str, str]:
    offline = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_ENDPOINT_URL": "http://127.0.0.1:9"}
    return {"HOME": str(home), "PATH": os.defpath, "LANG": "C.UTF-8", **offline}


def run(program: Path, home: Path, *words: str | Path) -> subprocess.CompletedProcess[str]:
    """Runs a program of the environment in an empty home."""
    environ = home_variables(home)
    return subprocess.run([program, *words], cwd=home, env=environ, check=False, capture_output=True, text=True)


@pytest.mark.time_limit(1200)
def test_the_examples_of_the_readme_run_as_printed(reader_variables: dict[str, str], tmp_path: Path) -> None:
    blocks = examples((ROOT / "README.md").read_text().partition("\n## What it does")[2])
    assert blocks
    paste(blocks, reader_variables, tmp_path)


@pytest.mark.time_limit(1200)
def test_the_key_tasks_run_as_printed(reader_variables: dict[str, str], tmp_path: Path) -> None:
    blocks = examples((ROOT / "hsmctl" / "manual" / "key-tasks.md").read_text())
    assert blocks
    paste(blocks, reader_variables, tmp_path, LAB_WITHOUT_KEYS)


def test_the_git_url_installs_the_command_with_the_lab(installed_with_lab: Path, tmp_path: Path) -> None:
    ran = run(installed_with_lab / "bin" / "hsmctl", tmp_path, "doctor", "-o", "json")
    checks = {each["what"]: each for each in json.loads(ran.stdout)["data"]}
    assert checks["extra lab"]["next_step"] is None


def code_block(page: str, heading: str) -> str:
    """The first block of code below a heading of the manual."""
    section = (ROOT / "hsmctl" / "manual" / f"{page}.md").read_text().partition(f"# {heading}\n")[2]
    return section.split("```")[1].partition("\n")[2]


def run_strictly(script: str, variables: dict[str, str], folder: Path) -> str:
    return subprocess.check_output(["bash", "-euo", "pipefail", "-c", script], env=variables, cwd=folder, text=True)


@pytest.mark.time_limit(1200)
def test_the_second_provisioning_changes_nothing(reader_variables: dict[str, str], tmp_path: Path) -> None:
    require("jq", "jq")
    context = code_block("lab", "Rehearse with an ordinary context").partition("hsmctl cluster up")[0]
    recipe = code_block("output", "Provision from a script")
    printed = run_strictly(f"unset AWS_ENDPOINT_URL\n{context}{recipe}{recipe}", reader_variables, tmp_path)
    assert printed.split()[-8:] == 4 * ["true"] + 4 * ["false"]


@pytest.mark.time_limit(1200)
def test_an_application_is_tested_twice_against_two_labs(reader_variables: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "test_app.py").write_text(code_block("lab", "Test your application"))
    printed = run_strictly(2 * f"'{sys.executable}' -m pytest test_app.py\n", reader_variables, tmp_path)
    assert printed.count("2 passed") == 2


def test_the_wheel_holds_every_file_of_the_source_and_nothing_else(installed: Path) -> None:
    (record,) = installed.glob("lib/*/site-packages/hsmctl-*.dist-info/RECORD")
    names = {line.partition(",")[0] for line in record.read_text().splitlines()}
    shipped = {name for name in names if not name.startswith(("../", record.parent.name))}
    source = installed.parent / "source"
    core = {str(path.relative_to(source)) for path in source.glob("hsmctl/**/*") if path.is_file()}
    screens = {f"hsmctl/{path.relative_to(source)}" for path in source.glob("screens/**/*") if path.is_file()}
    assert shipped == core | screens
    assert not [name for name in shipped if name.endswith(".pyc")]


def test_the_man_page_is_where_man_looks(installed: Path) -> None:
    assert ".SS cluster list" in (installed / "share" / "man" / "man1" / "hsmctl.1").read_text()


def test_the_command_answers(installed: Path, tmp_path: Path) -> None:
    command = installed / "bin" / "hsmctl"
    assert run(command, tmp_path, "--version").stdout == f"hsmctl {hsmctl.__version__}\n"
    assert run(command, tmp_path, "help", "installation").stdout.startswith("# Installation")
    checks = {each["what"]: each for each in json.loads(run(command, tmp_path, "doctor", "-o", "json").stdout)["data"]}
    assert str(installed) in checks["python"]["says"]
    assert "moto" in checks["extra lab"]["next_step"]


def test_the_ui_runs_headless(installed: Path, tmp_path: Path) -> None:
    ran = run(installed / "bin" / "python", tmp_path, "-c", HEADLESS, ROOT / "tests")
    assert "a2b3c4d5e6f" in ran.stdout.replace("&#160;", " "), ran.stderr


@pytest.mark.parametrize("words", [(), ("--version",), ("doctor",)])
def test_windows_gets_one_line_that_names_wsl(installed: Path, tmp_path: Path, words: tuple[str, ...]) -> None:
    ran = run(installed / "bin" / "python", tmp_path, "-c", ON_SYSTEM, "win32", *words)
    (line,) = ran.stderr.splitlines()
    assert ran.returncode == 2
    assert ran.stdout == ""
    assert "WSL" in line


def test_macos_has_the_folders_of_the_manual_and_hints_for_homebrew(installed: Path, tmp_path: Path) -> None:
    python, folder = installed / "bin" / "python", "Library/Application Support/hsmctl"
    no_softhsm = "from hsmctl.base import softhsm; softhsm._FOLDERS = ()"
    assert run(python, tmp_path, "-c", ON_SYSTEM, "darwin", "config", "init").returncode == 0
    ran = run(python, tmp_path, "-c", no_softhsm + ON_SYSTEM, "darwin", "doctor", "-o", "json")
    assert ran.returncode == 0, ran.stderr
    checks = {each["what"]: each for each in json.loads(ran.stdout)["data"]}
    assert checks["softhsm"]["next_step"] == "brew install softhsm"
    assert checks["lab"]["next_step"] is None
    assert checks["state folder"]["says"] == str(tmp_path / folder)
    assert (tmp_path / folder / "config.toml").is_file()
    assert f"`~/{folder}`" in (ROOT / "hsmctl" / "manual" / "configuration.md").read_text()
