"""Help and Tab load little, and a missing extra is still named, although Python 3.15 imports lazily."""

import os
import subprocess
import sys

import pytest

from hsmctl.app.root import NOUNS

MOST_MODULES = 85
"""About so many of hsmctl's modules take as long to load as the whole of `hsmctl --help`."""
PROGRAM = """\
import atexit, sys
atexit.register(lambda: print(*(name for name in sys.modules if name.startswith("hsmctl.")), file=sys.stderr))
from hsmctl.__main__ import main
main()
"""
needs_lazy_imports = pytest.mark.skipif(sys.version_info < (3, 15), reason="imports are lazy from Python 3.15 on")


def run(home, *arguments, **variables):
    """Return the output of a new process, and the modules of hsmctl that it has loaded."""
    environ = {"PATH": os.environ["PATH"], "HOME": str(home), "AWS_EC2_METADATA_DISABLED": "true", **variables}
    command = [sys.executable, "-P", "-c", PROGRAM, *arguments]
    ran = subprocess.run(command, env=environ, capture_output=True, text=True, check=True)
    return ran.stdout, ran.stderr.split()


def test_tab_offers_the_nouns_without_loading_one(tmp_path):
    out, modules = run(tmp_path, _HSMCTL_COMPLETE="bash_complete", COMP_WORDS="hsmctl ", COMP_CWORD="1")
    assert out.split() == [f"plain,{noun}" for noun in NOUNS]
    assert [module for module in modules if ".commands" in module] == []


@needs_lazy_imports
@pytest.mark.parametrize("noun", NOUNS)
def test_help_of_a_noun_loads_little(tmp_path, noun):
    """It declares all its verbs, so neither their help nor Tab loads more."""
    out, modules = run(tmp_path, noun, "--help-all")
    assert out.startswith(f"Usage: hsmctl {noun} ")
    assert len(modules) <= MOST_MODULES, modules


@needs_lazy_imports
def test_a_library_loads_with_the_module_that_imports_it():
    """`key inventory` catches the error there, to name the missing extra."""
    program = "import sys; from hsmctl.__main__ import defer_imports; defer_imports(); sys.modules['cyclonedx'] = None"
    command = [sys.executable, "-P", "-c", f"{program}; import hsmctl.key.io.cyclonedx"]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "ModuleNotFoundError" in ran.stderr
