"""The run of the tests always ends, leaves nothing behind, and does not depend on how it was started."""

import os
import re
import signal
import socket
import subprocess
import sys
from pathlib import Path
from textwrap import dedent

import pytest
from support.host.sshd import prepared, running
from support.listeners import is_listening

TESTS = Path(__file__).parent
ENVIRONMENT = {"PATH": os.defpath, "PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
CONTAINED = (sys.executable, "-m", "support.suite.contained_run")
HANGING_TESTS = """
import signal, subprocess, threading, pytest

@pytest.fixture(scope="module")
def shared_server():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as server:
        yield server

def wait_in_a_thread():
    threading.Event().wait()

def test_before(shared_server):
    threading.Thread(target=wait_in_a_thread, daemon=True).start()

@pytest.mark.time_limit(1)
def test_that_hangs():
    signal.signal(signal.SIGALRM, signal.SIG_IGN)
    global child
    child = subprocess.Popen(["sleep", "infinity"])
    child.wait()

def test_after(shared_server):
    assert child.wait() == -signal.SIGKILL
    assert shared_server.poll() is None
"""
MARKED_TESTS = {
    "test_usual.py": """
        def test_usual(): ...
        @pytest.mark.extended
        def test_long(): ...
    """,
    "test_law.py": """
        pytestmark = pytest.mark.extended
        @pytest.mark.sample(law=1, cases=["a*"])
        @pytest.mark.parametrize("fault", ["a1", "b1", pytest.param("a2", marks=pytest.mark.slow)])
        def test_law(fault): ...
    """,
    "test_screen.py": """
        pytestmark = pytest.mark.extended
        def test_screen(): ...
    """,
}


def test_a_test_that_hangs_fails_by_name_and_the_run_goes_on(tmp_path):
    (tmp_path / "test_example.py").write_text(HANGING_TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "support.suite.time_limit"]
    ran = subprocess.run(command, cwd=tmp_path, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert "test_example.py::test_that_hangs timed out after 1 s" in ran.stdout
    assert "in wait_in_a_thread" in ran.stdout
    assert "1 failed, 2 passed" in ran.stdout


@pytest.mark.parametrize(("interruption", "code"), [(None, 3), (signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_no_server_and_no_file_outlives_the_run(interruption, code):
    script = '(setsid sleep infinity & echo $! "$PYTEST_DEBUG_TEMPROOT"); read line; exit 3'
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([*CONTAINED, "sh", "-c", script], env=ENVIRONMENT, **pipes) as run:
        server, folder = run.stdout.readline().split()
        if interruption:
            run.send_signal(interruption)
        else:
            run.stdin.close()
        assert run.wait() == code
    assert not Path("/proc", server).exists()
    assert not Path(folder).exists()


def test_programs_of_tests_do_not_inherit_the_callers_choices():
    program = (
        "import subprocess; from support.suite.surroundings import reset_surroundings; reset_surroundings();"
        "subprocess.run('umask; echo $TZ $LC_ALL $AWS_REGION; grep SigIgn /proc/self/status', shell=True)"
    )
    caller = 'trap "" INT HUP QUIT; umask 077; TZ=Asia/Tokyo LC_ALL=C AWS_REGION=eu-west-1 exec "$@"'
    shown = subprocess.check_output(["sh", "-c", caller, "sh", sys.executable, "-c", program], env=ENVIRONMENT)
    umask, variables, ignored_signals = shown.decode().splitlines()
    assert umask == "0022"
    assert variables == "UTC"
    assert ignored_signals.endswith("0000")


def collected(folder, sources, *options):
    for name, source in sources.items():
        (folder / name).write_text("import pytest" + dedent(source))
    command = [sys.executable, "-m", "pytest", "-p", "support.suite.selection", "--co", "-q", "--quick", *options]
    return subprocess.run(command, cwd=folder, env=ENVIRONMENT, capture_output=True, text=True, check=False).stdout


@pytest.mark.parametrize(
    ("options", "tests"),
    [
        ([], {"usual", "law[a1]"}),
        (["--all"], {"usual", "long", "law[a1]", "law[b1]", "screen"}),
        (["test_screen.py"], {"screen"}),
        (["-m", "slow"], {"law[a2]"}),
    ],
)
def test_marks_choose_the_tests(options, tests, tmp_path):
    assert set(re.findall(r"::test_(.*)", collected(tmp_path, MARKED_TESTS, *options))) == tests


def test_a_sample_that_would_run_no_case_is_an_error(tmp_path):
    renamed = MARKED_TESTS["test_law.py"].replace("a1", "c1")
    assert "the sample of test_law has no case 'a*'" in collected(tmp_path, {"test_law.py": renamed})


def test_each_law_has_a_sample():
    page = (TESTS.parent / "hsmctl" / "manual" / "architecture.md").read_text()
    rows = page.partition("\n| Law |")[2].partition("\n\n")[0].splitlines()[2:]
    source = "".join(file.read_text() for file in TESTS.rglob("test_*.py"))
    sampled_laws = set(re.findall(r"^@pytest\.mark\.sample\(\s*law=(\d+)", source, re.MULTILINE))
    assert sampled_laws == {row.removeprefix("| ").partition(".")[0] for row in rows}


def test_a_server_is_not_ready_before_it_listens(tmp_path):
    path = tmp_path / "socket"
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(path))
        assert not is_listening(path)
        server.listen()
        assert is_listening(path)


def test_no_other_server_gets_the_port_of_a_prepared_sshd(tmp_path):
    server = prepared(tmp_path)
    with pytest.raises(OSError, match="already in use"):
        socket.create_server(("127.0.0.1", server.port))
    with running(server), socket.create_connection(("127.0.0.1", server.port)) as client:
        assert client.recv(4) == b"SSH-"
