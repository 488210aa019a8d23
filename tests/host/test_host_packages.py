"""Wheels are checked on this machine, and unpacked on a client host as a whole or not at all."""

import hashlib
import io
import os
import subprocess
import sys
import zipfile
from dataclasses import replace
from pathlib import Path

import pytest
from support.token.old_python import StockHost

from hsmctl.agent.host_packages import main
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.host.io.wheel_files import read_wheels
from hsmctl.host.rules.wheels import HostPython, Wheel, WheelSet
from hsmctl.token.rules.agent_host import newer_python_fix

STOCK = HostPython(path="/usr/bin/python3", version="3.9.23", abi="cpython-3.9", machine="aarch64", has_library=True)


def wheel(version="0.10.1", module=""):
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name in ("__init__", "_pkcs11", "attributes"):
            archive.writestr(f"pkcs11/{name}.py", module)
        archive.writestr(f"python_pkcs11-{version}.dist-info/METADATA", "")
    return packed.getvalue()


@pytest.fixture
def host(tmp_path):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "bare"], check=True)
    return StockHost(tmp_path, f"{tmp_path}/bare/bin/python3")


def test_packages_are_replaced_only_by_ones_that_can_be_imported(host, tmp_path):
    folder = tmp_path / ".local/share/hsmctl"
    assert "has python-pkcs11 0.7.0, and hsmctl needs 0.10" in host.describe(wheel("0.7.0")).problem
    files_before = set(folder.rglob("*"))

    problem = host.describe(wheel(module="raise ImportError('failed to map segment')")).problem
    assert "failed to map segment" in problem
    assert set(folder.rglob("*")) == files_before

    (folder / ".unpacking-killed").mkdir()
    os.utime(folder / ".unpacking-killed", (0, 0))
    (folder / ".unpacking-running").mkdir()
    assert host.describe(wheel()).problem == ""
    assert sorted(path.name[:11] for path in folder.iterdir()) == [".unpacking-", "packages-py"]
    assert (folder / ".unpacking-running").exists()


def test_a_home_folder_that_cannot_be_written_is_named(host, tmp_path):
    (tmp_path / ".local").touch()
    assert host.describe(wheel()).problem == f"cannot write to {tmp_path}/.local/share/hsmctl: Not a directory"


def test_a_wheel_that_was_cut_off_is_not_unpacked(capsys):
    whole = wheel()
    header = {"libraries": [], "wheels": [(len(whole), hashlib.sha256(whole).hexdigest())]}
    main(header, io.BytesIO(whole[:-1]).read)
    assert "did not arrive whole" in capsys.readouterr().out


def test_only_a_wheel_with_the_pinned_hash_is_read(tmp_path):
    pinned = Wheel("python-pkcs11", "0.9.4", hashlib.sha256(b"right").hexdigest())
    wheel_set = WheelSet(python="3.9", machine="x86_64", wheels=(pinned,))
    with pytest.raises(UsageError, match="no such folder"):
        read_wheels(wheel_set, tmp_path / "missing")
    with pytest.raises(Conflict, match="no such wheel"):
        read_wheels(wheel_set, tmp_path)
    (tmp_path / "python_pkcs11-0.9.4-a.whl").write_bytes(b"changed")
    with pytest.raises(Conflict, match="SHA-256") as refusal:
        read_wheels(wheel_set, tmp_path)
    assert "--python-version=3.9 --platform=manylinux2014_x86_64" in refusal.value.hint
    (tmp_path / "python_pkcs11-0.9.4-b.whl").write_bytes(b"right")
    assert read_wheels(wheel_set, tmp_path) == (b"right",)


def test_wheels_are_chosen_by_python_and_architecture():
    assert str(STOCK.wheel_set) == "python-pkcs11 0.9.4 and asn1crypto 1.5.1 for Python 3.9 on aarch64"
    for other in ({"machine": "s390x"}, {"abi": "cpython-3.13t"}, {"abi": "pypy-3.9"}, {"has_glibc": False}):
        assert replace(STOCK, **other).wheel_set is None


def test_newer_pythons_get_the_releases_that_hsmctl_is_tested_with():
    constraints = (Path(__file__).parents[2] / "scripts/constraints.txt").read_text().splitlines()
    wheels = replace(STOCK, version="3.12.3", abi="cpython-3.12").wheel_set.wheels
    assert {wheel.requirement for wheel in wheels} <= set(constraints)


@pytest.mark.parametrize(
    ("system", "release", "ends_with"),
    [
        ("amzn", "2", "Amazon Linux 2023 for keys"),
        ("amzn", "2023", "dnf install python3"),
        ("rhel", "8.10", "dnf install python3.12"),
        ("rocky", "9.4", "dnf install python3"),
        ("centos", "7", "install it there"),
        ("ubuntu", "24.04", "apt install python3"),
        ("", "", "install it there"),
    ],
)
def test_only_a_package_that_the_system_has_is_named(system, release, ends_with):
    assert newer_python_fix(system, release).endswith(ends_with)
