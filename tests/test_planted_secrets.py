"""Searches for planted secrets where other people and programs could find them.

The places are arguments and environments of processes, output at `-vv`, tracebacks and files.
"""

import os
import pty
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)
from support.access.approval_files import private_key, write_bundle
from support.token.softhsm_token import LABEL, MODULE, PASSWORD, USER, make_token

from hsmctl.base.private_files import write_private

PASSPHRASE = "planted passphrase"
PROGRAM = [sys.executable, "-m", "hsmctl", "-vv"]
COMMANDS = (
    ("config", "show", "-o", "json"),
    ("config", "check"),
    ("key", "generate", "aes", "--label", "new", "--on", "soft"),
    ("key", "encrypt", "new", "config.toml", "--algorithm", "aes-gcm", "--on", "soft", "--out", "sealed"),
    ("login", "status"),
)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A context with a token whose password is in a file, and an encrypted key file."""
    softhsm = make_token(tmp_path)
    write_private(tmp_path / "password", PASSWORD.encode())
    (tmp_path / "config.toml").write_text(
        f'default_context = "soft"\n[context.soft]\n[[context.soft.tokens]]\nname = "soft"\nmodule = "{MODULE}"\n'
        f'label = "{LABEL}"\nuser = "{USER}"\npassword = {{ file = "password" }}\n'
        f'environment = {{ SOFTHSM2_CONF = "{softhsm}" }}\n'
    )
    sealed = BestAvailableEncryption(PASSPHRASE.encode())
    key = load_pem_private_key(private_key(), None).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, sealed)
    write_private(tmp_path / "alice.pem", key)
    write_bundle(tmp_path / "bundle.json", datetime.now(UTC) + timedelta(minutes=10))
    return tmp_path


def environ(folder: Path) -> dict[str, str]:
    kept = {name: os.environ[name] for name in ("PATH", "PYTHONPATH") if name in os.environ}
    homes = {"HOME": str(folder), "HSMCTL_STATE_HOME": str(folder / "state"), "TMPDIR": str(folder)}
    return {**kept, **homes, "HSMCTL_CONFIG": str(folder / "config.toml"), "AWS_EC2_METADATA_DISABLED": "true"}


def watched(command: Sequence[str], folder: Path) -> str:
    """The output of a command, and the arguments and environments of its processes while it runs."""
    seen: set[bytes] = set()
    with (folder / "output").open("w+b") as output:
        run = subprocess.Popen(
            command, cwd=folder, env=environ(folder), stdin=subprocess.DEVNULL, stdout=output, stderr=output,
            start_new_session=True,
        )  # fmt: skip
        while run.poll() is None:
            seen.update(session_texts(run.pid))
            time.sleep(0.005)
        output.seek(0)
        return (output.read() + b"\n".join(seen)).decode(errors="replace")


def session_texts(session: int) -> Iterator[bytes]:
    """The arguments and environments of all processes in a session."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.getsid(int(process.name)) == session:
                yield (process / "cmdline").read_bytes()
                yield (process / "environ").read_bytes()


def files_with(secret: str, folder: Path) -> list[str]:
    files = [path for path in folder.rglob("*") if path.is_file()]
    return sorted(path.name for path in files if secret.encode() in path.read_bytes())


def test_a_password_is_only_in_its_file(folder: Path) -> None:
    said = [watched([*PROGRAM, *words], folder) for words in COMMANDS]
    assert "SOFTHSM2_CONF=" in said[-2], "the environment of the process with the PKCS#11 module was read"
    assert (folder / "sealed").exists(), said
    assert [text for text in said if PASSWORD in text] == []
    assert files_with(PASSWORD, folder) == ["password"]


def test_a_typed_passphrase_is_not_shown_or_stored(folder: Path) -> None:
    command = [*PROGRAM, "quorum", "sign", "bundle.json", "--user", "alice", "--key", "alice.pem"]
    process, terminal = pty.fork()
    if not process:
        os.chdir(folder)
        os.execve(sys.executable, command, environ(folder))
    said = b""
    with suppress(OSError):  # the terminal closes when the program ends
        while part := os.read(terminal, 4096):
            said += part
            if said.endswith(b": "):
                os.write(terminal, PASSPHRASE.encode() + b"\n")
    assert os.waitstatus_to_exitcode(os.waitpid(process, 0)[1]) == 0, said
    assert PASSPHRASE.encode() not in said
    assert files_with(PASSPHRASE, folder) == []


def test_a_traceback_has_no_secret(folder: Path) -> None:
    """A bug while a password is known: the module that reads the answers of the agent raises."""
    broken = (
        "import sys; from hsmctl.base import secret; from hsmctl.token.io import agent_tokens\n"
        "def fail(self, *a, **k): raise ZeroDivisionError(f'{a} {k} ' + next(iter(secret._LIVE.values())).reveal())\n"
        "agent_tokens.Tokens.open = fail\n"
        "from hsmctl.app.root import run; sys.exit(run(sys.argv[1:]))"
    )
    said = watched([sys.executable, "-c", broken, "-vv", "key", "list", "--on", "soft"], folder)
    (report,) = (folder / "state" / "crashes").iterdir()
    assert "ZeroDivisionError" in report.read_text()
    assert PASSWORD not in said + report.read_text()
