"""Proves with live HSMs that `sync check --deep` finds differing keys that a comparison of lists cannot find."""

import io
import json
import time
from collections.abc import Iterator
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Any

import pytest
from support.lab.live_lab import SECONDS, LiveLab, replica

from hsmctl.app.root import run
from hsmctl.lab import commands
from hsmctl.lab.faults.fault import new_fault
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.key_attributes import label
from hsmctl.lab.hsm.keyring import Keyring
from hsmctl.lab.hsm.new_objects import new_objects
from hsmctl.lab.hsm.object_file import AttributeEncoding, parse
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.seed_keys import seed_specs
from hsmctl.lab.hsm.softhsm import object_files, remove_object
from hsmctl.lab_client.values import LabOptions
from hsmctl.token.rules.key import PAIRED, KeyKind, KeySpec

pytestmark = pytest.mark.extended

CKA_CLASS = 0
_USES = {"secret": {"sign": True, "verify": True}}
HMAC = KeySpec(kind=KeyKind.GENERIC, size="256", label=b"hmac", key_id=b"hmac", attributes=_USES)
SEEDS = {(spec.kind, spec.size): spec for spec in (*seed_specs(200), HMAC)}
"""A key of each type and curve: seed keys, and one for HMAC."""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveLab]:
    """Three HSMs with seed keys."""
    live = LiveLab(tmp_path_factory.mktemp("lab"), LabOptions(hsms=3, zones=3, seed_keys=0))
    try:
        live.start()
        live.create()
        (first,) = live.hsms()
        with live.tokens().open(replica(first), live.login(), time.monotonic() + SECONDS) as token:
            for spec in SEEDS.values():
                token.generate(spec)
        live.add("us-east-1b", "us-east-1c")
        yield live
    finally:
        live.program.reset()


def check(lab: LiveLab, *options: str) -> tuple[int, Any]:
    """Run `hsmctl sync check` in the lab's context; returns exit code and data."""
    answer = io.StringIO()
    environ = {"HSMCTL_LAB_HOME": str(lab.folder), "HSMCTL_STATE_HOME": str(lab.folder / "state")}
    with redirect_stdout(answer), redirect_stderr(io.StringIO()):
        code = run(["sync", "check", "--via", "lab-node", "-o", "json", *options], None, environ)
    return code, json.loads(answer.getvalue())["data"]


def test_written_seed_keys_have_the_attributes_of_those_that_softhsm_generates(lab: LiveLab) -> None:
    def shape(stored):
        return sorted(
            (code, kind, bool(value) if kind is AttributeEncoding.BYTES else value)
            for code, (kind, value) in stored.attributes.items()
        )

    folder = LabFolder(lab.folder).node(lab.hsms()[0].hsm_id)
    keyring = Keyring(folder.tokens, lambda: NodeRecord.read(folder))
    generated = [(label(key.stored, keyring.token_key), shape(key.stored)) for key in keyring.visible_keys(None)]
    for spec in SEEDS.values():
        for written in new_objects(spec, keyring.token_key) if spec is not HMAC else ():
            assert (spec.label.decode(), shape(written)) in generated


def test_every_seed_key_proves_itself_on_every_hsm(lab: LiveLab) -> None:
    code, data = check(lab, "--deep", "--require", "proved", "--require-scope", "full")
    assert (code, data["verdict"], data["unproven"], data["reasons"]) == (0, "in sync", 0, {})
    assert (
        data["proved"] == data["scope"]["total"] == 3 + 1 + 2 + 3 * 2
    )  # AES and HMAC keys, both keys of an RSA pair and of the EC pairs
    assert check(lab)[1]["verdict"] == "no difference seen"


def test_a_different_key_with_the_same_label_is_found_for_each_type(lab: LiveLab) -> None:
    folder, (first, odd, third) = LabFolder(lab.folder), lab.hsms()
    for spec in SEEDS.values():
        commands.inject(folder, new_fault("key-different", hsm=odd.hsm_id, key=spec.label.decode()), None)
    code, data = check(lab, "--deep")
    halves = sorted((key["label"], key["object_class"]) for key in data["differences"])
    meant = [("private-key", "public-key") if spec.kind in PAIRED else ("secret-key",) for spec in SEEDS.values()]
    assert code == 1
    assert halves == sorted(
        (s.label.decode(), half) for s, each in zip(SEEDS.values(), meant, strict=True) for half in each
    )
    told = {first.hsm_id: "proved", odd.hsm_id: "different", third.hsm_id: "proved"}
    assert [key["cells"] for key in data["differences"]] == [told] * len(halves)
    commands.clear(folder, None)
    assert check(lab, "--deep")[1]["verdict"] == "in sync"


def make_pair(lab: LiveLab, folder: Path) -> tuple[str, str]:
    """Create a key pair; returns the names of its public and private object files."""
    before = set(object_files(folder))
    lab.generate(lab.hsms()[0], KeyKind.EC, "P-521", "twin")
    made = set(object_files(folder)) - before
    public, private = sorted(made, key=lambda name: parse((folder / name).read_bytes()).number(CKA_CLASS) or 0)
    return public, private


def test_a_private_key_of_another_pair_is_found(lab: LiveLab) -> None:
    first, odd, third = lab.hsms()
    folders = {hsm: lab.folder / "nodes" / hsm.hsm_id / "tokens" / "ops_cu" for hsm in (first, odd, third)}
    (_, private), (other_public, other_private) = (make_pair(lab, folders[first]) for _ in range(2))
    for hsm, unwanted in ((first, other_private), (odd, private), (third, other_private)):
        remove_object(folders[hsm], other_public)
        remove_object(folders[hsm], unwanted)

    assert [each["label"] for each in check(lab)[1]["differences"]] == ["twin"], "its check value differs"
    code, data = check(lab, "--deep")
    assert (code, data["verdict"]) == (1, "not in sync")
    (found,) = data["differences"]
    assert (found["object_class"], found["label"]) == ("private-key", "twin")
    assert found["cells"] == {first.hsm_id: "proved", odd.hsm_id: "different", third.hsm_id: "proved"}
