"""Settings of all tests."""

from __future__ import annotations

import gc
import os

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

settings.register_profile("random", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=False)
settings.register_profile("hsmctl", settings.get_profile("random"), derandomize=True, database=None)
settings.load_profile("hsmctl")
providers.is_local_module_file = lambda _: False  # or each process parses all our source for constants to try
gc.set_threshold(200_000, 20, 20)  # a terminal UI alone is some ten thousand objects
os.environ["MOTO_EC2_LOAD_DEFAULT_AMIS"] = "false"  # seconds for each emulated EC2, and no test starts an image
for name in ("HSMCTL_CONFIG", "HSMCTL_CONTEXT", "HSMCTL_LAB_HOME", "HSMCTL_SHARED_STATE", "AWS_PROFILE", "NO_COLOR"):
    os.environ.pop(name, None)  # the caller's choices are not those of the tests

SLOW = ("recorded/", "lab/", "test_packaging", "aws/", "host/", "token/", "screens/", "cluster/", "key/", "net/")


def pytest_collection_modifyitems(items):
    """Begin with the slow tests, so that all processes end at about the same time."""
    items.sort(key=lambda item: [not item.nodeid.startswith(f"tests/{start}") for start in SLOW])


def pytest_collection_finish():
    gc.freeze()


@pytest.fixture(autouse=True, scope="module")
def _collect_garbage():
    """Free what a file's tests leave behind. What stays, such as imported packages, is not searched again."""
    yield
    gc.collect()
    gc.freeze()


def pytest_make_parametrize_id(val, argname):
    """Name binary data by its parameter: generated keys differ between processes, whose test ids must agree."""
    return argname if isinstance(val, bytes) else None
