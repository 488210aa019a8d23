"""Tests in a real process: imports at start-up, closed pipes, a full disk, Ctrl-C."""

import os
import signal
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import FunctionType

import pytest
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)
from support.access.approval_files import private_key, write_bundle

from hsmctl import __version__
from hsmctl.__main__ import interrupt
from hsmctl.base.private_files import write_private

HEAVY = ("textual", "boto3", "botocore", "pkcs11", "paramiko", "rich", "cryptography", "jmespath", "keyring")
PROGRAM = [sys.executable, "-m", "hsmctl"]


@pytest.fixture
def environ(tmp_path: Path) -> dict[str, str]:
    """An environment without a configuration and without AWS."""
    kept = {name: os.environ[name] for name in ("PATH", "LANG", "PYTHONPATH") if name in os.environ}
    return {**kept, "HOME": str(tmp_path), "AWS_EC2_METADATA_DISABLED": "true"}


@pytest.mark.parametrize(
    "arguments", [["--version"], ["--help"], ["cluster", "list", "--help"], ["config", "path"], ["cluster", "nope"]]
)
def test_simple_commands_import_no_large_library(arguments: list[str], environ: dict[str, str]) -> None:
    code = (
        "import sys; from hsmctl.__main__ import main\n"
        f"sys.argv = ['hsmctl', *{arguments!r}]\n"
        "try: main()\n"
        "except SystemExit: pass\n"
        f"print('LOADED', *[name for name in {HEAVY!r} if name in sys.modules])"
    )
    run = subprocess.run([sys.executable, "-c", code], env=environ, capture_output=True, text=True, check=True)
    assert run.stdout.splitlines()[-1] == "LOADED"


@pytest.mark.parametrize("module", ["hsmctl.change", "hsmctl.aws.iam_policy", "wcwidth"])
def test_cluster_list_loads_nothing_for_changes_policies_or_wide_characters(
    module: str, environ: dict[str, str]
) -> None:
    code = "import sys, hsmctl.cluster.commands.cluster; from hsmctl.cli.table import display_width; "
    code += f"display_width('✓ orders'); print({module!r} in sys.modules)"
    run = subprocess.run([sys.executable, "-c", code], env=environ, capture_output=True, text=True, check=True)
    assert run.stdout == "False\n"


def test_a_long_run_collects_garbage_sooner_than_the_start(environ: dict[str, str]) -> None:
    code = (
        "import atexit, gc; from hsmctl.__main__ import main\n"
        "atexit.register(lambda: print(gc.get_threshold()[0], gc.collect(), gc.get_threshold()[0]))\n"
        "main()"
    )
    command = [sys.executable, "-c", code, "config", "path"]
    run = subprocess.run(command, env=environ, capture_output=True, text=True, check=True)
    first, _, later = map(int, run.stdout.splitlines()[-1].split())
    assert later == 50_000 < first


def test_version_does_not_import_click(environ: dict[str, str]) -> None:
    code = "import sys; from hsmctl.__main__ import main; sys.argv = ['hsmctl', '--version']; main(); "
    code += "print('click' in sys.modules)"
    run = subprocess.run([sys.executable, "-c", code], env=environ, capture_output=True, text=True, check=True)
    assert run.stdout.splitlines() == [f"hsmctl {__version__}", "False"]


def test_a_closed_pipe_ends_the_process_with_sigpipe(environ: dict[str, str]) -> None:
    reading_end, writing_end = os.pipe()
    os.close(reading_end)
    with os.fdopen(writing_end, "wb") as pipe:
        run = subprocess.run([*PROGRAM, "--help"], env=environ, stdout=pipe, stderr=subprocess.PIPE, check=False)
    assert run.stderr == b""
    assert run.returncode == -signal.SIGPIPE


def test_an_answer_that_cannot_be_written_is_an_error(environ: dict[str, str]) -> None:
    with Path("/dev/full").open("wb") as full:
        run = subprocess.run(
            [*PROGRAM, "config", "path"], env=environ, stdout=full, stderr=subprocess.PIPE, check=False
        )
    assert run.returncode == 3
    assert run.stderr == b"hsmctl: standard output: No space left on device\n"


def test_characters_that_the_terminal_lacks_are_escaped(environ: dict[str, str], tmp_path: Path) -> None:
    folder = tmp_path / "schlüssel"
    variables = environ | {"HSMCTL_CONFIG": str(folder / "config.toml"), "PYTHONIOENCODING": "ascii"}
    run = subprocess.run([*PROGRAM, "config", "path"], env=variables, capture_output=True, check=True)
    assert b"schl\\xfcssel" in run.stdout


def test_no_prompt_without_a_terminal(environ: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(
        '[context.t]\n[[context.t.tokens]]\nname = "a"\nmodule = "/x.so"\npassword = { prompt = true }\n'
    )
    variables = environ | {"HSMCTL_CONFIG": str(tmp_path / "config.toml")}
    run = subprocess.run(
        [*PROGRAM, "-c", "t", "key", "list"], env=variables, stdin=subprocess.DEVNULL, capture_output=True, check=False
    )
    assert run.returncode == 2
    assert b"cannot prompt without a terminal" in run.stderr


def test_the_passphrase_of_a_key_file_can_come_from_a_file(environ: dict[str, str], tmp_path: Path) -> None:
    encryption = BestAvailableEncryption(b"secret")
    key = load_pem_private_key(private_key(), None).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption)
    write_private(tmp_path / "alice.pem", key)
    write_private(tmp_path / "passphrase", b"secret\n")
    write_bundle(tmp_path / "b.json", datetime.now(UTC) + timedelta(minutes=10))
    command = [*PROGRAM, "quorum", "sign", "b.json", "--user", "alice", "--key", "alice.pem"]
    asked = subprocess.run(
        command, env=environ, cwd=tmp_path, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert (asked.returncode, asked.stderr.splitlines()[-1]) == (2, "hint: --passphrase-file FILE")
    given = [*command, "--passphrase-file", "passphrase"]
    subprocess.run(given, env=environ, cwd=tmp_path, stdin=subprocess.DEVNULL, capture_output=True, check=True)


@pytest.mark.parametrize(
    ("typed", "code", "says"), [(b"\x03", 130, b"interrupted"), (b"12\x1b[D34\n", 2, b"a control character was typed")]
)
def test_a_prompt_that_is_not_answered_tries_no_login(
    environ: dict[str, str], tmp_path: Path, typed: bytes, code: int, says: bytes
) -> None:
    (tmp_path / "config.toml").write_text(
        '[context.t]\n[[context.t.tokens]]\nname = "a"\nmodule = "/x.so"\nuser = "u"\n'
    )
    variables = environ | {"HSMCTL_CONFIG": str(tmp_path / "config.toml")}
    # A test run in the background of a shell ignores SIGINT, and what it starts would inherit that.
    terminal = (
        "import os, pty, signal, sys; signal.signal(signal.SIGINT, signal.default_int_handler); "
        "sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))"
    )
    run = subprocess.Popen(
        [sys.executable, "-c", terminal, *PROGRAM, "-c", "t", "key", "list"],
        env=variables,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert run.stdin is not None
    assert run.stdout is not None
    shown = b""
    while b"password of u: " not in shown and (more := os.read(run.stdout.fileno(), 1024)):
        shown += more
    run.stdin.write(typed)
    run.stdin.flush()
    assert says in run.stdout.read()
    assert run.wait(30) == code
    run.stdin.close()
    run.stdout.close()


def test_completion_offers_nouns(environ: dict[str, str]) -> None:
    variables = environ | {"_HSMCTL_COMPLETE": "bash_complete", "COMP_WORDS": "hsmctl -o json cl", "COMP_CWORD": "3"}
    run = subprocess.run(PROGRAM, env=variables, capture_output=True, text=True, check=True)
    assert run.stdout == "plain,cluster\nplain,client\n"


def test_ctrl_c_is_delayed_during_an_import() -> None:
    done: list[int] = []
    source = "import signal; signal.raise_signal(signal.SIGINT); done.append(1)"
    importing = FunctionType(compile(source, "<frozen importlib._bootstrap>", "exec"), {"done": done})
    before = signal.signal(signal.SIGINT, interrupt)
    try:
        importing()
        with pytest.raises(KeyboardInterrupt):
            threading.Event().wait(10)
    finally:
        signal.signal(signal.SIGINT, before)
    assert done == [1]


BESIDE_A_THREAD = """
import atexit, sys, threading
from hsmctl.__main__ import main

atexit.register(print, "cleaned up")
threading.Thread(target=threading.Event().wait, daemon=True).start()
sys.argv = ["hsmctl", "cluster", "nope"]
main()
"""


@pytest.fixture
def beside_a_thread(environ: dict[str, str]) -> subprocess.CompletedProcess[str]:
    """A command that has ended while a daemon thread was running."""
    command = [sys.executable, "-c", BESIDE_A_THREAD]
    return subprocess.run(command, env=environ, capture_output=True, text=True, check=False)


def test_a_running_thread_costs_neither_the_exit_code_nor_the_cleanup(beside_a_thread) -> None:
    assert beside_a_thread.returncode == 2
    assert beside_a_thread.stdout == "cleaned up\n"


def test_a_full_disk_beside_a_running_thread_prints_no_traceback(environ: dict[str, str]) -> None:
    command = [sys.executable, "-c", BESIDE_A_THREAD]
    with Path("/dev/full").open("w") as full:
        run = subprocess.run(command, env=environ, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert "Traceback" not in run.stderr
