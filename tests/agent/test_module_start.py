"""Only SoftHSM depends on the lock that an agent takes."""

import os
from types import SimpleNamespace

import pytest

from hsmctl.agent.ckr import Refused
from hsmctl.agent.module_start import start_module


def library(*, is_softhsm):
    return SimpleNamespace(initialize=lambda: None, finalize=lambda: None, is_softhsm=lambda: is_softhsm)


@pytest.fixture
def unlockable(tmp_path):
    """A descriptor whose lock fails with EBADF, as NFS does for a file that is open only for reading."""
    return os.open(tmp_path, os.O_PATH)


def test_a_library_that_needs_no_lock_starts_without_one(unlockable):
    module = library(is_softhsm=False)
    assert start_module(module, unlockable) is module


def test_softhsm_does_not_start_without_its_lock(unlockable):
    with pytest.raises(Refused, match="cannot lock"):
        start_module(library(is_softhsm=True), unlockable)
    os.close(unlockable)
