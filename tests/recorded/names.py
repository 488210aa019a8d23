"""Prints the names that the hsmctl of this Python declares beside its commands, one a line.

    metric hsmctl_users         in the source; the recorded answers have the labels of those that a lab shows
    variable HSMCTL_CONFIG
    ui :sync                    a command of the terminal UI
    ui :sync s                  one of its keys
    ui key escape               a key of a table, a window or a prompt

It searches all modules, so that it does not depend on which of them declares a name.
"""

import gc
import importlib
import pkgutil
import re
import sys
from collections.abc import Iterator
from pathlib import Path

from textual.dom import DOMNode

import hsmctl
import hsmctl.screens


def in_source() -> Iterator[str]:
    """Metrics and environment variables."""
    for path in Path(hsmctl.__file__).parent.rglob("*.py"):
        if "lab" not in path.relative_to(Path(hsmctl.__file__).parent).parts:
            source = path.read_text()
            yield from (f"metric {name}" for name in re.findall(r'"(hsmctl_[a-z_]*[a-z])"', source))
            yield from (f"variable {name}" for name in re.findall(r'"(HSMCTL_[A-Z_]+|NO_COLOR)"', source))


def in_ui() -> Iterator[str]:
    """Commands and keys of the terminal UI."""
    for module in pkgutil.walk_packages(hsmctl.screens.__path__, "hsmctl.screens."):
        importlib.import_module(module.name)
    for each in gc.get_objects():
        if type(each).__name__ == "UiCommand":
            yield f"ui :{each.name}"
            yield from (f"ui :{each.name} {key}" for key in each.key.split(",") if key)
        elif issubclass(type(each), type) and issubclass(each, DOMNode) and each.__module__.startswith("hsmctl."):
            yield from (f"ui key {key}" for one in vars(each).get("BINDINGS", ()) for key in one.key.split(","))


if __name__ == "__main__":
    sys.stdout.writelines(f"{line}\n" for line in sorted({*in_source(), *in_ui()}))
