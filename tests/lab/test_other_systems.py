"""The lab says that it needs Linux, instead of asking for packages that would not help."""

import platform

import pytest

from hsmctl.base.errors import Conflict
from hsmctl.lab.commands import check_machine


def test_the_lab_refuses_macos(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform, "system", lambda: "Darwin")
    with pytest.raises(Conflict, match="the lab needs Linux"):
        check_machine()
