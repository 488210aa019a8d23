"""Recognizes the files that hsmctl depends on: its configuration, the files named there, and its state.

`output_files.py` asks before it writes a file, so that a mistyped output name cannot destroy one of them.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path

from hsmctl.base.errors import HsmctlError
from hsmctl.base.home_paths import expand_home

_STATE_PATTERNS = (
    *("breaker.*", "completion.json", "history.sqlite*", "journal.jsonl*", "network-*.json", "ui.json", "ui.log"),
    *("ceremony", "cli-modes", "crashes", "emulator", "holds", "key-names", "locks", "manifests", "posture", "team"),
    *("exporter-targets", "replaced-certificates"),
)
"""Patterns for the names that hsmctl uses in its state folder. Other names there are allowed as outputs, because a
system service often can write only to this folder."""


def own_file(path: Path, environ: Mapping[str, str]) -> str:
    """Return a sentence that says what hsmctl needs the file for, or an empty string if it does not."""
    from hsmctl.base.settings.loader import config_path, folders

    settings = folders(environ)
    real_path = _real_path(path)
    state_folder = _real_path(settings.state_folder)
    if state_folder in real_path.parents and any(
        fnmatch(real_path.relative_to(state_folder).parts[0], name) for name in _STATE_PATTERNS
    ):
        return "it is in hsmctl's state folder"
    for configuration in (config_path(environ), settings.lab_home / "context.toml"):
        if real_path == _real_path(configuration):
            return "it is hsmctl's configuration file"
        if real_path.is_file() and real_path in _named_files(configuration):
            return f"{configuration} names this file"
    return ""


def _real_path(path: Path) -> Path:
    return Path(os.path.realpath(path))


def _named_files(configuration: Path) -> Iterator[Path]:
    """Yield every string of the configuration as a path; nothing if the configuration cannot be read."""
    from hsmctl.base.documents import toml_document
    from hsmctl.base.settings.loader import config_text

    with suppress(HsmctlError):
        for text in _all_strings(toml_document(config_text(configuration), str(configuration))):
            with suppress(RuntimeError, ValueError):  # not a path
                yield _real_path(configuration.parent / expand_home(text))


def _all_strings(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for element in value.values() if isinstance(value, dict) else value:
            yield from _all_strings(element)
