"""A library with several clusters logs in to the named one or to none; one with a single HSM is refused at once."""

import shutil
import sys
import time
from pathlib import Path
from urllib.parse import quote

import pytest
from support.token.softhsm_token import MODULE, PASSWORD, USER, make_token

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import DeviceError, Unreachable
from hsmctl.base.secret import Secret
from hsmctl.token.io import agent_tokens
from hsmctl.token.io.agent_tokens import Tokens
from hsmctl.token.login import Login
from hsmctl.token.rules.key import KeyKind, KeySpec
from hsmctl.token.rules.library_setup import LibrarySetup, SlotInfo, check_named_slot
from hsmctl.token.rules.replica import Replica

LOGIN = Login(USER, Secret(PASSWORD))
SPEC = KeySpec(kind=KeyKind.AES, size="256", label=b"new", key_id=b"\1")
AGENT = """
import itertools, os, sys, time
from hsmctl.agent import __main__, inventory, operations
class Library(inventory.Module):
    def initialize(self):
        if "CLOUDHSM_CONFIG_FILENAME" in os.environ and "IGNORES_FILE" not in os.environ:
            os.environ["SOFTHSM2_CONF"] = os.environ["CLOUDHSM_CONFIG_FILENAME"]
        super().initialize()
__main__.Module = Library
if "HANGS" in os.environ:
    operations.OPERATIONS["generate"] = lambda *_: time.sleep(5)
    numbers = itertools.count(1)
    def refuse(*_):
        raise inventory.Refused("CKR_FUNCTION_FAILED", f"refusal {next(numbers)}")
    operations.OPERATIONS["find"] = refuse
__main__.main(*sys.argv[1:])
"""
"""SoftHSM with a token for each cluster, which takes its configuration from where CloudHSM's library does."""


@pytest.fixture(scope="module")
def both(tmp_path_factory) -> Path:
    configuration = make_token(tmp_path_factory.mktemp("both"), "original", "clone")
    folder = configuration.parent
    clone = next(path for path in (folder / "tokens").iterdir() if b"clone " in (path / "token.object").read_bytes())
    shutil.copytree(clone, folder / "only" / clone.name)
    (folder / "temporary").mkdir()
    return configuration


def opened(both, query="", *variables, **setup):
    folder = both.parent
    variables = (f"SOFTHSM2_CONF={both}", f"TMPDIR={folder}/temporary", *variables)
    address = f"module:{MODULE}?{query}" + "".join(f"&env={quote(variable, safe='')}" for variable in variables)
    replica = Replica(name="clone", cluster_id="cluster-clone", address=address)
    setup = {"private_configuration": f"directories.tokendir = {folder}/only\n", **setup}
    tokens = Tokens(
        SystemClock(),
        folder / "locks",
        locate=lambda replica, _, start, stack: start(LibrarySetup(replica=replica, **setup), stack),
        command=(sys.executable, "-c", AGENT),
    )
    return tokens.open(replica, LOGIN, time.monotonic() + 30)


def test_the_slot_is_found_and_an_entry_with_another_is_refused(both):
    with opened(both) as token:
        assert token.objects.describe().label == "clone"
    assert list((both.parent / "temporary").iterdir()) == []

    with opened(both, "token=original", private_configuration="") as token:
        slots = {slot.label: slot.slot_id for slot in token.slots()}
    with opened(both, f"slot={slots['clone']}") as token:
        assert token.objects.describe().label == "clone"
    with pytest.raises(Unreachable, match="is another cluster's"), opened(both, f"slot={slots['original']}"):
        pass


def test_a_library_that_ignores_the_private_configuration_gets_no_login(both):
    refusal = pytest.raises(Unreachable, match=r"one slot, but it has: \d+ \(label \w+, serial \w+\), \d+")
    with refusal, opened(both, "token=clone", "IGNORES_FILE=1"):
        pass


def test_slots_that_look_alike_or_change_prove_no_entry_wrong():
    replica = Replica(name="entry", cluster_id="cluster-clone")
    slots = [SlotInfo(1, "hsm1", "same"), SlotInfo(2, "hsm1", "same")]
    for serial in ("same", "of another HSM"):
        check_named_slot(replica, 2, SlotInfo(1, "hsm1", serial), slots)
    with pytest.raises(Unreachable, match="no slot 3, only: 1 "):
        check_named_slot(replica, 3, slots[0], slots)


def test_with_one_hsm_keys_are_listed_but_not_created(both):
    with opened(both, checks_availability=True, hsms=1) as token:
        with pytest.raises(DeviceError, match="the cluster has one HSM"):
            token.generate(SPEC)
        assert token.inventory().keys == ()
        token.set_deadline(0.0)
        with pytest.raises(Unreachable, match="timed out; the cluster has one HSM"):
            token.inventory()


def test_a_refusal_that_took_long_is_not_taken_for_a_busy_hsm(both, monkeypatch):
    monkeypatch.setattr(agent_tokens, "_BUSY_SECONDS", 0.0)
    with opened(both, "", "HANGS=1") as token, pytest.raises(DeviceError, match="refusal 1:"):
        token.objects.find({})


def test_a_time_out_names_the_availability_check(both):
    with opened(both, "", "HANGS=1", checks_availability=True, hsms=2) as token:
        token.set_deadline(time.monotonic() + 0.1)
        with pytest.raises(Unreachable, match="after about 87 s"):
            token.generate(SPEC)
