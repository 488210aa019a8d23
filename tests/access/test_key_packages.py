"""`client check` says whether key operations are possible, and `client fix` installs the packages for them."""

import hashlib
import os
from dataclasses import asdict, replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import STOCK_PYTHON, MemoryConsoles
from support.initialization import certificates
from support.manual_in_memory import Reader
from support.shown_output import compares_output
from support.world import NOW, World

from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.host.rules.wheels import HostPython, Wheel, WheelSet

MISSING = "/usr/bin/python3 does not have the package python-pkcs11"
CA = certificates.root("customer", NOW).pem


class PythonWithOwnWheel(HostPython):
    @property
    def wheel_set(self):
        wheel = Wheel("python-pkcs11", "0.9.4", hashlib.sha256(b"wheel").hexdigest())
        return WheelSet(python="3.9", machine="x86_64", wheels=(wheel,))


@pytest.fixture
def world(tmp_path):
    world = World()
    world.clients.ca = CA
    world.consoles = MemoryConsoles(world.consoles.cluster, "app1", "app2")
    world.clients.host_python = PythonWithOwnWheel(**{**asdict(STOCK_PYTHON), "problem": MISSING})
    (tmp_path / "python_pkcs11-0.9.4-cp39.whl").write_bytes(b"wheel")
    return world


def test_the_check_names_the_fix_and_still_passes(world):
    ran = hsmctl(world, "client", "check", "app1")
    assert ran.code == ExitCode.OK
    assert f"not possible on app1: {MISSING}\n   next: hsmctl client fix app1 --packages-only" in ran.out


@compares_output("client-hosts", "Key operations")
def test_the_packages_are_installed_as_the_manual_shows(world, tmp_path):
    reader = Reader(world, tmp_path)
    reader.replacements["--packages-only"] = "--packages-only --wheels ."
    reader.follow()


def test_a_login_without_root_installs_the_packages(world, tmp_path):
    look = world.clients.inspect
    world.clients.inspect = lambda host: replace(look(host), locked="this user cannot write to /etc")
    ran = hsmctl(world, "client", "fix", "app1", "--wheels", str(tmp_path), folder=tmp_path)
    assert ran.code == ExitCode.OK, ran.err
    assert "restarted" not in ran.err
    assert world.clients.host_python.problem == ""

    world.clients.mode = 0o666
    assert hsmctl(world, "client", "fix", "app1", folder=tmp_path).code == ExitCode.DENIED


def test_with_packages_only_the_configuration_stays(world, tmp_path):
    world.clients.hosts["app1"] = ("10.9.9.9",)
    ran = hsmctl(world, "client", "fix", "app1", "--packages-only", "--wheels", str(tmp_path), folder=tmp_path)
    assert ran.code == ExitCode.OK, ran.err
    assert world.clients.host_python.problem == ""
    assert world.clients.hosts["app1"] == ("10.9.9.9",)


def test_the_configuration_is_fixed_although_pip_has_no_index(world, tmp_path, monkeypatch):
    for name, value in {"PIP_CONFIG_FILE": os.devnull, "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": ""}.items():
        monkeypatch.setenv(name, value)
    pip_log = tmp_path / "pip.log"
    monkeypatch.setenv("PIP_LOG", str(pip_log))
    world.clients.hosts["app1"] = ("10.9.9.9",)
    ran = hsmctl(world, "client", "fix", "--all", folder=tmp_path)
    assert ran.code == ExitCode.OK, ran.err
    assert "key operations on app1 (and likewise app2) are not prepared: cannot download python-pkcs11 0.9.4" in ran.err
    assert world.clients.hosts["app1"] == world.clients.hosts["app2"]
    assert pip_log.read_text().count("ERROR: No matching distribution") == 1  # the hosts share one attempt


def test_a_host_without_a_library_gets_no_packages(world, tmp_path):
    world.clients.host_python = replace(world.clients.host_python, has_library=False)
    assert "it has no /opt/cloudhsm/lib/libcloudhsm_pkcs11.so" in hsmctl(world, "client", "check", "app1").out
    assert "nothing to fix" in hsmctl(world, "client", "fix", "app1", "--wheels", str(tmp_path), folder=tmp_path).err


def test_a_python_without_pinned_wheels_gets_its_own_pip_command(world, tmp_path):
    world.clients.host_python = replace(STOCK_PYTHON, machine="s390x", problem=MISSING)
    ran = hsmctl(world, "client", "fix", "app1", "--packages-only", folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert "/usr/bin/python3 -m pip install --user python-pkcs11==0.9.4" in ran.err


def test_key_operations_are_possible_only_where_the_library_has_loaded(world):
    world.clients.host_python = STOCK_PYTHON
    world.tokens.errors["app1"] = Unreachable("no answer from app1", "invalid ELF header")
    lines = hsmctl(world, "client", "check", "-o", "wide").out.splitlines()
    assert "Key operations are possible on app2" in lines
    assert any(line.endswith("the PKCS#11 library does not start: invalid ELF header") for line in lines)


def test_packages_that_cannot_be_loaded_lead_to_fapolicyd(world, tmp_path):
    world.clients.python = lambda *_: world.clients.host_python
    ran = hsmctl(world, "client", "fix", "app1", "--packages-only", "--wheels", str(tmp_path), folder=tmp_path)
    assert "where fapolicyd runs" in ran.err


def test_a_host_that_has_the_packages_gets_no_plan(world, tmp_path):
    world.clients.host_python = STOCK_PYTHON
    ran = hsmctl(world, "client", "fix", "app1", "--packages-only", folder=tmp_path)
    assert "python-pkcs11 is installed on app1" in ran.err
    assert ran.code == ExitCode.CONFLICT
