"""Proves that an HSM process handles logins and keys over both TLS layers, reports changes, and survives a kill."""

import json
import os
import secrets
import signal
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from support.lab.live_lab import until
from support.lab.lone_hsm import ADDRESS, PASSWORD, Running

from hsmctl.base.errors import Denied, DeviceError, PinRefused, Unreachable
from hsmctl.lab import folder_owner
from hsmctl.lab.client.configuration_file import SdkClusterEntry
from hsmctl.lab.client.connection import HsmConnection, HsmRefusal
from hsmctl.lab.folder import LabFolder, NodeFolder
from hsmctl.lab.hsm import provision
from hsmctl.lab.hsm.administration import Administration
from hsmctl.lab.hsm.listener import HsmListener
from hsmctl.lab.hsm.node import Node
from hsmctl.lab.hsm.object_file import CKA_CLASS, parse
from hsmctl.lab.hsm.process import NodeProcess
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.softhsm import lock_token
from hsmctl.lab.hsm_processes import HsmPlace
from hsmctl.token.rules.key import KeyKind, KeySpec

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    hsm = Running(tmp_path_factory.mktemp("lab"))
    yield hsm
    hsm.process.stop(5)


SPEC = KeySpec(kind=KeyKind.EC, size="P-256", label=b"pair", key_id=b"\1")


def test_a_key_pair_is_made_listed_reported_and_owned(running: Running) -> None:
    with running.open() as token:
        made = token.generate(SPEC)
        listed = token.inventory()
    with running.open("app_cu") as token:
        others = token.inventory()
    assert set(made) <= set(listed.keys)
    assert (len(made), listed.total) == (2, len(listed.keys))
    assert (others.keys, others.total) == (made[:1], listed.total)  # only the public key
    event = running.events.get(timeout=30)
    assert running.logins == [("ops_cu", "CKR_OK"), ("app_cu", "CKR_OK")]
    assert (event["event"], event["user"], len(event["names"])) == ("created", "ops_cu", 2)
    assert all((running.folder.tokens / "ops_cu" / name).exists() for name in event["names"])


@pytest.mark.parametrize(("kind", "size"), [(KeyKind.RSA, "1024"), (KeyKind.RSA, "2100"), (KeyKind.AES, "64")])
def test_a_size_that_cloudhsm_does_not_make_is_refused(running: Running, kind: KeyKind, size: str) -> None:
    spec = KeySpec(kind=kind, size=size, label=b"odd", key_id=b"odd")
    with running.open() as token, pytest.raises(DeviceError, match="CKR_ATTRIBUTE_VALUE_INVALID"):
        token.generate(spec)


def test_a_refused_operation_keeps_the_connection(running: Running) -> None:
    entry = SdkClusterEntry(
        cluster_id=None,
        addresses=(),
        ca=running.folder.outer_certificate,
        certificate=None,
        key=None,
        availability_check=False,
    )
    line = HsmConnection(ADDRESS, 2223, entry, 10)
    chain = {"certificate": "x" * 6980, "reference": 1}
    try:
        with pytest.raises(HsmRefusal, match="must be logged in"):
            line.ask("anchor register", **chain)
        with pytest.raises(HsmRefusal, match="Login failed"):
            line.ask("sign in", username="admin", password="wrong wrong")
        line.ask("login", user="ops_cu", password=PASSWORD, token={})
        refusals = []
        for key in [key for batch in line.stream("key list") for key in batch["keys"]]:  # a pair, in any order
            with pytest.raises(HsmRefusal) as refusal:
                line.ask("key share", reference=key["reference"], username="ops_cu")
            refusals.append(str(refusal.value))
        assert any("with its owner" in refusal for refusal in refusals)
        token = running.folder.tokens / "ops_cu"
        with lock_token(token), pytest.raises(HsmRefusal, match="is locked"):
            line.ask("key set", reference=key["reference"], name="label", value="other")
        assert key["reference"] in [each["reference"] for batch in line.stream("key list") for each in batch["keys"]]
    finally:
        line.close()


def test_clients_are_reset_where_the_kernel_refuses_a_filter(tmp_path: Path) -> None:
    address = f"{ADDRESS.rpartition('.')[0]}.1"
    folder = LabFolder(tmp_path).node("hsm-closed")
    place = HsmPlace(cluster_id="cluster-x", hsm_id="hsm-closed", zone="us-east-1a", address=address)
    folder.path.mkdir(parents=True)
    provision.build_empty(folder, NodeRecord(place=place, token_key=secrets.token_hex(32)))
    folder.closed.touch()
    HsmListener(Administration(Node(folder, lambda _: None)), block=lambda _: False).start()
    near = f"127.{address.split('.')[1]}.0.1"
    with pytest.raises(ConnectionResetError), socket.create_connection((address, 2223), 5) as client:
        client.recv(1)
    with socket.create_connection((address, 2223), 0.5, (near, 0)) as client, pytest.raises(TimeoutError):
        client.recv(1)


def test_a_login_without_a_user_is_refused(running: Running) -> None:
    with pytest.raises(Denied, match="refused"), running.open(""):
        pass


def test_login_is_refused_and_locks_out_even_after_a_restart(running: Running) -> None:
    for user in ("nobody", "admin"):
        with pytest.raises(Denied, match="refused"), running.open(user):
            pass
    for _ in range(5):
        with pytest.raises(Denied, match=r"refused.*CKR_PIN_INCORRECT"), running.open("app_cu", "wrong wrong"):
            pass
    running.process.stop(5)
    running.start()
    with pytest.raises(Denied, match="CKR_PIN_LOCKED") as locked, running.open("app_cu"):
        pass
    assert not isinstance(locked.value, PinRefused)  # the PIN was not compared, so it is not stored as refused
    assert "hsmctl user unlock app_cu" in locked.value.hint
    with running.open() as token:
        token.inventory()


def test_it_is_not_taken_for_another_hsm(running: Running) -> None:
    with pytest.raises(Unreachable, match="hsm-other"), running.open(name="hsm-other"):
        pass


def test_the_outer_layer_has_a_certificate_like_aws_and_requests_one(running: Running) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(running.folder.outer_certificate)
    with socket.create_connection((ADDRESS, 2223)) as plain, context.wrap_socket(plain) as layer:
        certificate = layer.getpeercert()
    assert certificate is not None
    assert certificate["subject"] == ((("organizationName", "AWS"),), (("commonName", "CloudHSM"),))


def test_a_client_with_another_protocol_does_no_harm(running: Running) -> None:
    with socket.create_connection((ADDRESS, 2223)) as plain:
        plain.sendall(b"GET / HTTP/1.1\r\n\r\n")
        with suppress(ConnectionResetError):
            plain.recv(100)
    with running.open() as token:
        token.inventory()


def test_a_snapshot_holds_tokens_and_users(running: Running, tmp_path: Path) -> None:
    running.process.call("snapshot", 10, destination=str(tmp_path / "snapshot"))
    names = {str(path.relative_to(tmp_path / "snapshot")) for path in (tmp_path / "snapshot").rglob("*")}
    assert {"users.json", "tokens/ops_cu/token.object", "tokens/app_cu/generation"} <= names
    assert running.process.call("counts", 10)["users"] == ["admin", "app_user", "ops_cu", "app_cu"]


def test_a_command_it_cannot_obey_is_answered(running: Running) -> None:
    with pytest.raises(Unreachable, match="unknown command dance"):
        running.process.call("dance", 10)


def test_objects_moved_by_hand_are_noticed(running: Running) -> None:
    with running.open() as token:
        token.generate(SPEC)
        before = len(token.inventory().keys)
        taken = max((running.folder.tokens / "ops_cu").glob("*-*.object"), key=lambda path: path.stat().st_mtime_ns)
        aside = taken.rename(running.folder.path / taken.name)
        assert len(token.inventory().keys) == before - 1
        aside.rename(taken)
        assert len(token.inventory().keys) == before


def test_a_report_is_repeated_after_restarts_until_it_is_settled(running: Running) -> None:
    _drain(running)
    running.answers = False
    with running.open() as token:
        token.generate(SPEC)
    first = running.events.get(timeout=30)
    running.process.stop(5)
    running.answers = True
    for expected in ([first], []):
        running.start()
        assert [event for event in _drain(running) if "number" in event] == expected
        until(lambda: not list(running.folder.outbox.iterdir()))
        running.process.stop(5)
    running.start()


def test_a_call_interrupted_before_it_created_objects_leaves_no_report(running: Running) -> None:
    _drain(running)
    running.process.stop(5)
    (running.folder.outbox / "999").write_text(json.dumps({"user": "ops_cu", "names": None}))
    running.start()
    assert [event for event in _drain(running) if "number" in event] == []
    assert list(running.folder.outbox.iterdir()) == []


def test_a_public_key_without_its_private_key_is_moved_to_quarantine(running: Running) -> None:
    token = running.folder.tokens / "ops_cu"
    before = set(token.glob("*-*.object"))
    with running.open() as client:
        client.generate(KeySpec(kind=KeyKind.EC, size="P-256", label=b"cut off", key_id=b"cut off"))
        listed = client.inventory().keys
    public, private = sorted(set(token.glob("*-*.object")) - before, key=_object_class)
    running.process.stop(5)
    (running.folder.outbox / "999").write_text(json.dumps({"user": "ops_cu", "names": None}))
    private.unlink()
    public.touch()
    running.start()
    assert [path.name for path in running.folder.quarantine.glob("*/*")] == [public.name]
    with running.open() as client:
        assert {key for key in listed if key.identity.label != b"cut off"} == set(client.inventory().keys)


def test_objects_of_a_call_that_was_cut_off_are_reported(running: Running) -> None:
    _drain(running)
    running.process.stop(5)
    (running.folder.outbox / "999").write_text(json.dumps({"user": "ops_cu", "names": None}))
    known = max((running.folder.tokens / "ops_cu").glob("*-*.object"), key=lambda path: path.stat().st_mtime_ns)
    whole, half = (known.with_name(f"{name}-made.object") for name in ("whole", "half"))
    whole.write_bytes(known.read_bytes())
    half.write_bytes(known.read_bytes()[:100])
    running.start()
    (event,) = (event for event in _drain(running) if "number" in event)
    assert (event["number"], event["names"]) == (999, [whole.name])


def test_a_second_process_cannot_use_the_folder(running: Running) -> None:
    second = NodeProcess(running.folder.path, lambda *_: None)
    assert not second.wait_ready(20)
    with running.open() as token:
        token.inventory()


def test_a_frozen_owner_is_ended_and_the_folder_is_free(running: Running, monkeypatch) -> None:
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    held = NodeFolder(running.folder.path).lock
    process = running.process
    os.kill(process.pid, signal.SIGSTOP)
    ended = folder_owner.end_owner(held)
    assert ended is not None
    assert ended.pid == process.pid
    until(lambda: not process.alive)
    assert not folder_owner.is_owned(held)
    running.start()


def _drain(running: Running) -> list[Mapping[str, Any]]:
    """All events received until now."""
    events = []
    while not running.events.empty():
        events.append(running.events.get())
    return events


def _object_class(path: Path) -> int:
    return parse(path.read_bytes()).number(CKA_CLASS) or 0
