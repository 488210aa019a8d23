"""Tests that the man page is current and has every command, and that groff formats it without warnings."""

import shutil
import subprocess

import pytest

from hsmctl.app.man_page import EXIT_CODES, man_page
from hsmctl.app.root import NOUNS
from hsmctl.base.errors import ExitCode
from hsmctl.base.manual_pages import MANUAL


def test_the_file_that_is_shipped_is_current() -> None:
    current = (MANUAL / "hsmctl.1").read_text() == man_page()
    assert current, "run scripts/manual"


def test_every_noun_and_exit_code_is_in_the_page() -> None:
    page = man_page()
    assert [noun for noun in NOUNS if f"\n.SS {noun}" not in page] == []
    assert set(EXIT_CODES) == set(ExitCode)


@pytest.mark.skipif(shutil.which("groff") is None, reason="needs groff")
def test_groff_formats_the_page_without_warnings() -> None:
    command = ["groff", "-man", "-Tutf8", "-k", "-ww", "-P-cbou"]
    ran = subprocess.run(command, input=man_page(), capture_output=True, text=True, check=True)
    assert ran.stderr == ""
    assert "--timeout TIME" in ran.stdout
