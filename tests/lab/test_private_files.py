"""The lab's client hosts share their files, and hsmctl configures them at the same time."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from hsmctl.lab.folder import write_private

pytestmark = pytest.mark.extended


def test_several_writers_of_one_file_all_succeed(tmp_path):
    path = tmp_path / "cloudhsm-cli.cfg"
    with ThreadPoolExecutor(4) as writers:
        list(writers.map(write_private, [path] * 200, [b"{}"] * 200))
    assert path.read_bytes() == b"{}"
