"""Settings of all tests."""

import gc
import os
import shutil
from contextlib import ExitStack
from functools import cache
from itertools import count

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from support import fork_server
from support.model.harm import take_harms
from support.screens.style_cache import share_parsed_styles
from support.suggested_commands import watch_suggestions
from support.suite.reapers import join_reapers
from support.suite.surroundings import reset_surroundings

from hsmctl.key.io import signing_key_file
from hsmctl.lab_client.io import lab_program
from hsmctl.token.io import agent_channel

pytest_plugins = ["slow.release", "slow.plugin", "support.suite.selection", "support.suite.time_limit"]

settings.register_profile("random", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=False)
settings.register_profile("hsmctl", settings.get_profile("random"), derandomize=True, database=None)
settings.load_profile("hsmctl")
providers.is_local_module_file = lambda _: False  # or each process parses all our source for constants to try
gc.set_threshold(200_000, 20, 20)  # a terminal UI alone is some ten thousand objects
signing_key_file.load_pem_private_key = cache(signing_key_file.load_pem_private_key)  # checking an RSA key is slow
share_parsed_styles()
reset_surroundings()
take_suggestion_faults = watch_suggestions()
_folder_numbers = count()

LONGEST = (
    "recorded/",
    "test_packaging",
    "test_every_",
    "_shapes",
    "_live.py",
    "tests/lab/",
    "screens/",
    "host/",
    "key/",
    "token/",
)
"""Parts of the paths of long files. Those that wait for other processes leave no core idle while others remain."""


def pytest_addoption(parser):
    parser.addoption("--scale", type=float, default=1.0, help="Multiply the repetitions of slow tests. Default: 1.")
    parser.addoption("--seed", type=int, default=0, help="Set the first random seed of slow tests. Default: 0.")
    parser.addoption("--token", metavar="FILE", help="Try the token of this file in tests/slow/test_key_table.py.")


def pytest_configure(config):
    if not hasattr(config, "workerinput"):
        servers = ExitStack()
        config.add_cleanup(servers.close)
        starts_many_labs = bool(config.getoption("numprocesses", None)) or config.option.markexpr == "slow"
        servers.enter_context(fork_server.serving(with_moto=starts_many_labs))
    if python := os.environ.get(fork_server.VARIABLE):
        lab_program._PROGRAM = (python, *lab_program._PROGRAM[1:])
        agent_channel.AGENT = (python, *agent_channel.AGENT[1:])


def pytest_collection_modifyitems(items):
    """Begin with the longest, so all processes end together."""
    items.sort(key=lambda item: [part not in item.nodeid.partition("::")[0] for part in LONGEST])


@pytest.fixture
def tmp_path(tmp_path_factory):
    """Pytest's own finds a number by listing the folders of all earlier tests."""
    return tmp_path_factory.mktemp(f"test-{next(_folder_numbers)}", numbered=False)


@pytest.fixture
def scale(pytestconfig):
    return pytestconfig.getoption("scale")


@pytest.fixture
def seed(pytestconfig):
    return pytestconfig.getoption("seed")


@pytest.fixture(autouse=True)
def _check_suggested_commands():
    yield
    faults = take_suggestion_faults()
    assert not faults, "\n".join(faults)


@pytest.fixture(autouse=True)
def _refuse_harm_in_the_model():
    yield
    harms = take_harms()
    assert not harms, "\n".join(harms)


@pytest.fixture(autouse=True, scope="module")
def _usual_umask():
    """Keep a file whose tests change the umask from passing it on to the next file."""
    yield
    os.umask(0o022)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown():
    """Wait for the agents that a test and its fixtures have closed, so that no warning reaches the next test."""
    try:
        return (yield)
    finally:
        join_reapers()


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


@pytest.fixture(autouse=True)
def _no_rosters_of_other_tests():
    """Runs without a state folder of their own share one, and their worlds have the same cluster."""
    yield
    from support.command_run import SCRATCH

    shutil.rmtree(SCRATCH / "rosters", ignore_errors=True)
