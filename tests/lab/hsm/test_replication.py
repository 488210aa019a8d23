"""Proves that replication applies only reported changes, in order and exactly once."""

import fcntl
import shutil
import struct
import threading
from pathlib import Path

import pytest
from support.lab.live_lab import until

from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.object_file import Attribute, AttributeEncoding, StoredObject, serialize
from hsmctl.lab.hsm.replication import ObjectChange, ObjectChangeKind, Replicator
from hsmctl.lab.hsm.softhsm import make_token, object_files, token_object

pytestmark = pytest.mark.extended

HSMS = ("hsm-a", "hsm-b", "hsm-c")


class Lab:
    """Three HSMs without processes."""

    def __init__(self, path: Path) -> None:
        self.folder = LabFolder(path)
        made = token_object(label="x", serial="0" * 16, token_key=bytes(32), pin="x")
        for hsm_id in HSMS:
            self.token(hsm_id).parent.mkdir(parents=True)
            make_token(self.token(hsm_id), made)
        self.replicator = Replicator(self.folder.node, lambda hsm_id: [other for other in HSMS if other != hsm_id])

    def token(self, hsm_id: str) -> Path:
        return self.folder.node(hsm_id).tokens / "cu"

    def put(self, hsm_id: str, *names: str) -> None:
        data_object = {0: Attribute(AttributeEncoding.ULONG, struct.pack(">Q", 0))}
        for name in names:
            (self.token(hsm_id) / name).write_bytes(serialize(StoredObject(1, data_object)))

    def submit(
        self, kind: ObjectChangeKind, hsm_id: str, *names: str, user: str = "cu", complete: bool = False
    ) -> threading.Event:
        done = threading.Event()
        self.replicator.submit(
            ObjectChange(hsm_id=hsm_id, kind=kind, user=user, names=names, complete=complete), lambda _: done.set()
        )
        return done

    def names(self) -> dict[str, list[str]]:
        return {hsm_id: sorted(object_files(self.token(hsm_id))) for hsm_id in HSMS}


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    return Lab(tmp_path)


def test_only_reported_changes_are_replicated(lab: Lab) -> None:
    lab.put("hsm-a", "1.object", "2.object", "unreported.object")
    lab.put("hsm-b", "only-here.object")
    lab.submit(ObjectChangeKind.CREATED, "hsm-a", "1.object", "2.object")
    lab.submit(ObjectChangeKind.DESTROYED, "hsm-a", "1.object")
    lab.replicator.close()
    assert lab.names() == {
        "hsm-a": ["1.object", "2.object", "unreported.object"],
        "hsm-b": ["2.object", "only-here.object"],
        "hsm-c": ["2.object"],
    }


def test_a_copy_that_arrives_during_a_call_is_not_reported_back(lab: Lab) -> None:
    lab.put("hsm-a", "1.object")
    assert lab.submit(ObjectChangeKind.CREATED, "hsm-a", "1.object").wait(30)
    (lab.token("hsm-c") / "1.object").unlink()  # a missing key that must not be restored by a report about the copy
    lab.put("hsm-b", "2.object")
    lab.submit(ObjectChangeKind.CREATED, "hsm-b", "1.object", "2.object")
    lab.replicator.close()
    assert lab.names()["hsm-c"] == ["2.object"]


def test_replicated_objects_are_copied_to_an_hsm_that_gets_the_user_later(lab: Lab) -> None:
    lab.put("hsm-a", "1.object")
    assert lab.submit(ObjectChangeKind.CREATED, "hsm-a", "1.object").wait(30)
    (lab.token("hsm-c") / "1.object").unlink()
    lab.submit(ObjectChangeKind.CREATED, "hsm-b", "1.object", complete=True)
    lab.replicator.close()
    assert lab.names()["hsm-c"] == ["1.object"]


def test_new_reports_count_as_pending(lab: Lab) -> None:
    held = threading.Event()
    lab.replicator.run_in_order(held.wait)
    lab.put("hsm-a", "1.object")
    done = lab.submit(ObjectChangeKind.CREATED, "hsm-a", "1.object")
    assert lab.replicator.backlog() == {"hsm-b": 1, "hsm-c": 1}
    held.set()
    assert done.wait(30)
    assert not any(lab.replicator.backlog().values())
    lab.replicator.close()


def test_missing_and_incomplete_objects_do_not_stop_replication(lab: Lab) -> None:
    lab.put("hsm-a", "1.object", "2.object")
    (lab.token("hsm-a") / "1.object").write_bytes(b"half")
    lab.submit(ObjectChangeKind.CREATED, "hsm-a", "x.object", user="nobody")
    assert lab.submit(ObjectChangeKind.CREATED, "hsm-a", "gone.object", "1.object", "2.object").wait(30)
    assert lab.names()["hsm-b"] == ["2.object"]
    lab.replicator.close()


def test_a_locked_folder_delays_only_its_own_changes(lab: Lab) -> None:
    lab.put("hsm-a", "1.object", "2.object")
    with (lab.token("hsm-b") / "generation").open("r+b") as held:
        # A lock held by this process itself has no effect, so another process locks the folder, as a frozen HSM does.
        fcntl.fcntl(held, fcntl.F_OFD_SETLK, struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 0, 0))
        lab.submit(ObjectChangeKind.CREATED, "hsm-a", "1.object")
        assert lab.submit(ObjectChangeKind.DESTROYED, "hsm-a", "1.object").wait(10)
        assert lab.names()["hsm-c"] == []
    until(lambda: lab.names()["hsm-b"] == [])
    lab.replicator.close()


def test_tasks_run_between_changes(lab: Lab) -> None:
    lab.put("hsm-a", "1.object")
    lab.submit(ObjectChangeKind.CREATED, "hsm-a", "1.object")
    assert lab.replicator.run_in_order(lab.names).result(30)["hsm-b"] == ["1.object"]
    lab.replicator.close()


def test_a_deleted_key_is_gone_for_the_users_it_was_shared_with(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    lab.put("hsm-b", "a.object")
    other_token = lab.token("hsm-b").with_name("other")
    shutil.copytree(lab.token("hsm-b"), other_token)
    assert lab.submit(ObjectChangeKind.DESTROYED, "hsm-a", "a.object").wait(10)
    lab.replicator.close()
    assert not list(object_files(other_token))
