"""The PIN breaker: a refused PIN is tried only once on a machine, until it changes or the breaker is reset."""

import json
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from support.full_disk import full_disk
from support.token.softhsm_token import PASSWORD, USER, make_token
from support.token.token_world import FixedClock, ModuleWorld, module_replica
from support.world import CLUSTER, FakeClock

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Conflict, Denied, DeviceError, HsmctlError, PinRefused, Unreachable
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.password.passwords import new_password
from hsmctl.token.io.agent_tokens import Tokens
from hsmctl.token.io.pin_breaker import FRESH_SECONDS, FileBreaker
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

PIN = "open sesame"
LOGIN = Login("ops_cu", Secret(PIN))
ONE, TWO = (Replica(name=name, cluster_id=CLUSTER) for name in ("hsm-1", "hsm-2"))
PATIENCE = 20.0

TEN = """
import os, sys, time
from pathlib import Path
from hsmctl.token.io.pin_breaker import FileBreaker
from hsmctl.base.clock import SystemClock
from hsmctl.token.rules.replica import Replica
from hsmctl.base.errors import Denied, PinRefused
from hsmctl.token.login import Login
from hsmctl.base.secret import Secret

folder = Path(sys.argv[1])

def try_once(name):
    gate = FileBreaker(folder, SystemClock()).gate
    try:
        with gate(Replica(name=name, cluster_id="cluster-x"), Login("ops_cu", Secret("wrong")), time.monotonic() + 20):
            with (folder / "attempts").open("a") as log:
                log.write(f"{name}\\n")
            raise PinRefused(name)
    except Denied as error:
        os.write(1, f"{error}\\n".encode())  # one write: print makes two with PYTHONUNBUFFERED, and lines mix

start, go = os.pipe()
for number in range(10):
    if os.fork() == 0:
        os.close(go)
        os.read(start, 1)
        try_once(f"hsm-{number}")
        os._exit(0)
os.close(go)
for _ in range(10):
    assert os.wait()[1] == 0
"""
"""Ten processes start at the same moment, each with its own HSM and the same wrong PIN."""


def breaker(folder: Path) -> FileBreaker:
    return FileBreaker(folder, FakeClock())


def refuse(guard: FileBreaker, replica: Replica = ONE, login: Login = LOGIN, error: HsmctlError | None = None) -> None:
    """A login that ends with an error."""
    with suppress(HsmctlError), guard.gate(replica, login, 1.0):
        raise error or PinRefused(replica.name, "CKR_PIN_INCORRECT")


def may_try(guard: FileBreaker, replica: Replica = ONE, login: Login = LOGIN) -> bool:
    try:
        with guard.gate(replica, login, 1.0):
            return True
    except Denied:
        return False


def test_ten_parallel_processes_try_a_wrong_pin_once(tmp_path: Path) -> None:
    run = subprocess.run([sys.executable, "-c", TEN, str(tmp_path)], capture_output=True, text=True, check=True)
    (tried,) = (tmp_path / "attempts").read_text().split()
    said = run.stdout.splitlines()
    assert len(said) == 10
    assert sum(f"by {tried}; hsmctl does not retry it" in line for line in said) == 9


def test_the_error_names_time_hsm_and_next_step(tmp_path: Path) -> None:
    refuse(breaker(tmp_path))
    with pytest.raises(Denied) as caught, breaker(tmp_path).gate(TWO, LOGIN, 1.0):
        pass
    why = "this PIN was rejected at 2026-11-23 02:10:00 UTC by hsm-1; hsmctl does not retry it, to avoid a lockout"
    assert str(caught.value) == f"user ops_cu: {why}"
    assert caught.value.hint == "correct the PIN, or allow a retry with hsmctl login reset ops_cu"


def test_only_the_refused_pin_of_this_user_is_blocked(tmp_path: Path) -> None:
    refuse(breaker(tmp_path))
    for replica, login in (
        (ONE, Login("ops_cu", Secret("another"))),
        (ONE, Login("app_cu", Secret(PIN))),
        (Replica(name="onprem-1"), LOGIN),
    ):
        assert may_try(breaker(tmp_path), replica, login)
    assert not may_try(breaker(tmp_path), TWO)


def test_users_of_a_single_token_are_separate(tmp_path: Path) -> None:
    refuse(breaker(tmp_path), Replica(name="onprem-1"))
    assert may_try(breaker(tmp_path), Replica(name="onprem-2"))
    assert not may_try(breaker(tmp_path), Replica(name="onprem-1"))


def test_a_reset_unblocks_only_the_given_logins(tmp_path: Path) -> None:
    other = Login("app_cu", Secret(PIN))
    refuse(breaker(tmp_path))
    refuse(breaker(tmp_path), login=other)
    first, second = breaker(tmp_path).refused_logins()
    breaker(tmp_path).reset([first])

    assert (first.user, first.cluster_or_token, first.replica, second.user) == ("ops_cu", CLUSTER, "hsm-1", "app_cu")
    assert breaker(tmp_path).refused_logins() == (second,)
    assert may_try(breaker(tmp_path))
    assert not may_try(breaker(tmp_path), login=other)


@pytest.mark.parametrize("error", [Unreachable("hsm-1"), DeviceError("hsm-1"), Denied("hsm-1", "another reason")])
def test_other_errors_do_not_block_a_login(tmp_path: Path, error: HsmctlError) -> None:
    refuse(breaker(tmp_path), error=error)
    assert may_try(breaker(tmp_path))


def test_the_files_are_private_and_do_not_contain_the_pin(tmp_path: Path) -> None:
    state = tmp_path / "state"
    refuse(breaker(state))
    files = {path.name: path for path in state.rglob("*")}

    assert {name for name in files if not name.startswith("login-")} == {
        "breaker.json",
        "breaker.key",
        "locks",
        "breaker.lock",
    }
    for path in (state, *files.values()):
        assert stat.S_IMODE(path.stat().st_mode) == (0o700 if path.is_dir() else 0o600)
    assert not [name for name, path in files.items() if path.is_file() and PIN.encode() in path.read_bytes()]
    (row,) = json.loads(files["breaker.json"].read_text())["refused"]
    assert row["fingerprint"] == Secret(PIN).fingerprint(files["breaker.key"].read_bytes())
    assert len(files["breaker.key"].read_bytes()) == 32


@pytest.mark.parametrize(
    ("content", "why"),
    [('{"v": 2}', "its format is 2; this version of hsmctl supports up to 1"), ("{", "damaged"), ("[]", "damaged")],
)
def test_an_unreadable_file_blocks_every_login(tmp_path: Path, content: str, why: str) -> None:
    (tmp_path / "breaker.json").write_text(content)
    with pytest.raises(Conflict, match=why), breaker(tmp_path).gate(ONE, LOGIN, 1.0):
        pytest.fail("it was let in")


def test_a_read_only_folder_blocks_every_login(tmp_path: Path) -> None:
    (tmp_path / "state").write_text("no folder")
    with pytest.raises(Unreachable, match="File exists"), breaker(tmp_path / "state").gate(ONE, LOGIN, 1.0):
        pytest.fail("it was let in")


def test_logins_run_in_parallel_after_the_first_is_accepted(tmp_path: Path) -> None:
    guard = FileBreaker(tmp_path, SystemClock(), turn=2 * PATIENCE)
    together = threading.Barrier(8)
    began: list[str] = []

    def log_in(name: str) -> list[str]:
        with guard.gate(Replica(name=name, cluster_id=CLUSTER), LOGIN, time.monotonic() + PATIENCE):
            began.append(name)
            seen = list(began)
            if len(seen) > 1:
                together.wait(PATIENCE)
            return seen

    with ThreadPoolExecutor(9) as pool:
        seen = list(pool.map(log_in, [f"hsm-{number}" for number in range(9)]))
    assert sum(len(names) == 1 for names in seen) == 1


def test_an_accepted_login_counts_only_for_seconds(tmp_path: Path) -> None:
    clock = FakeClock()
    guard = FileBreaker(tmp_path, clock)
    assert may_try(guard)

    def second_may_start_beside_the_first() -> bool:
        with guard.gate(ONE, LOGIN, clock.monotonic()):
            try:
                with guard.gate(TWO, LOGIN, clock.monotonic()):
                    return True
            except Unreachable:
                return False

    assert second_may_start_beside_the_first()
    clock.sleep(FRESH_SECONDS)
    assert not second_may_start_beside_the_first()


def test_a_login_without_an_answer_delays_others_for_a_limited_time(tmp_path: Path) -> None:
    guard = FileBreaker(tmp_path, SystemClock(), turn=0.05)
    with guard.gate(ONE, LOGIN, time.monotonic() + PATIENCE), guard.gate(TWO, LOGIN, time.monotonic() + PATIENCE):
        pass


def attempts(folder: Path, login: Login, monkeypatch: pytest.MonkeyPatch) -> Callable[[], int]:
    """Open a SoftHSM token through the breaker; return the number of logins so far."""
    monkeypatch.setenv("PEER_LOGINS", str(folder / "logins"))
    world = ModuleWorld(folder)
    peer = str(Path(__file__).parents[1] / "support" / "token" / "agent_peer.py")
    guard = FileBreaker(folder, FixedClock())
    tokens = Tokens(
        SystemClock(), folder / "locks", gate=guard.gate, command=(sys.executable, peer, "honest"), grace=0.2
    )

    def tried() -> int:
        with suppress(Denied), tokens.open(module_replica(), login, time.monotonic() + PATIENCE):
            pass
        return world.logins()

    return tried


def test_a_user_in_the_configuration_of_a_softhsm_token_does_no_harm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SOFTHSM2_CONF", str(make_token(tmp_path / "softhsm")))
    softhsm = replace(module_replica(), cluster_id="")
    login = Login("ops_check", Secret(f"{USER}:{PASSWORD}"))
    with Tokens(SystemClock(), tmp_path / "locks").open(softhsm, login, time.monotonic() + PATIENCE) as token:
        assert token.inventory().keys == ()


def test_a_wrong_pin_reaches_a_real_token_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SOFTHSM2_CONF", str(make_token(tmp_path / "softhsm")))
    tried = attempts(tmp_path, Login(USER, Secret("wrong")), monkeypatch)
    assert [tried(), tried()] == [1, 1]


def test_a_refusal_on_a_full_disk_is_kept_until_it_is_reset(tmp_path: Path) -> None:
    refuse(breaker(tmp_path), login=Login("another", Secret(PIN)))
    with full_disk():
        refuse(breaker(tmp_path))
    guard = breaker(tmp_path)
    with pytest.raises(Denied, match="by hsm-1; hsmctl does not retry it"), guard.gate(TWO, LOGIN, PATIENCE):
        pass
    guard.reset(guard.refused_logins()[1:])
    assert [each.user for each in guard.refused_logins()] == ["another"]


def test_a_damaged_key_allows_no_login_before_the_refusals_are_reset(tmp_path: Path) -> None:
    refuse(breaker(tmp_path))
    (tmp_path / "breaker.key").write_bytes(b"cut")
    guard = breaker(tmp_path)
    with pytest.raises(Conflict, match="failed before"), guard.gate(ONE, LOGIN, PATIENCE):
        pass
    guard.reset(guard.refused_logins())
    with guard.gate(ONE, LOGIN, PATIENCE):
        assert (tmp_path / "breaker.key.damaged").read_bytes() == b"cut"


def accepted_notes(folder: Path, password: Secret) -> list[str]:
    with FileBreaker(folder, FakeClock()).gate(ONE, Login("ops_cu", password), 1e12):
        pass
    return [path.name for path in folder.glob("locks/accepted-*")]


def test_the_note_of_an_accepted_login_is_the_same_for_every_typed_password(tmp_path: Path) -> None:
    assert accepted_notes(tmp_path, Secret(PIN)) == accepted_notes(tmp_path, Secret("another one"))
    assert FileBreaker(tmp_path, FakeClock()).last_accepted(CLUSTER, "ops_cu")


def test_the_fingerprint_that_an_earlier_release_noted_for_a_typed_password_is_deleted(tmp_path: Path) -> None:
    stored = Secret(PIN)
    stored.source = Source(SourceKind.FILE, ("pin",))
    (with_fingerprint,) = accepted_notes(tmp_path, stored)
    assert with_fingerprint not in accepted_notes(tmp_path, Secret(PIN))


def test_the_login_that_proves_a_generated_password_is_noted_for_that_password(tmp_path: Path) -> None:
    password = new_password()
    accepted_notes(tmp_path, password)
    assert FileBreaker(tmp_path, FakeClock()).accepted_at(CLUSTER, Login("ops_cu", password))
