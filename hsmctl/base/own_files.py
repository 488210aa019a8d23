"""The files that hsmctl depends on: its configuration, the files that this names, and its state."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path

from hsmctl.base.errors import HsmctlError
from hsmctl.base.home_paths import at_home

_STATE = (
    *("breaker.*", "completion.json", "history.sqlite*", "journal.jsonl*", "network-*.json", "ui.json", "ui.log"),
    *("ceremony", "cli-modes", "crashes", "emulator", "holds", "key-names", "locks", "manifests", "posture", "team"),
)
"""What hsmctl keeps in the state folder. Outputs may lie beside it, because a service often has only this folder."""


def own_file(path: Path, environ: Mapping[str, str]) -> str:
    """A sentence that says what hsmctl needs the file for; empty if it does not."""
    from hsmctl.base.settings.loader import config_path, folders

    settings = folders(environ)
    real = _real(path)
    state = _real(settings.state_folder)
    if state in real.parents and any(fnmatch(real.relative_to(state).parts[0], name) for name in _STATE):
        return "it is in hsmctl's state folder"
    for configuration in (config_path(environ), settings.lab_home / "context.toml"):
        if real == _real(configuration):
            return "it is hsmctl's configuration file"
        if real.is_file() and real in _named_files(configuration):
            return f"{configuration} names this file"
    return ""


def _real(path: Path) -> Path:
    return Path(os.path.realpath(path))


def _named_files(configuration: Path) -> Iterator[Path]:
    """The files that any context names; none if the configuration cannot be read."""
    from hsmctl.base.documents import toml_document
    from hsmctl.base.settings.loader import config_text

    with suppress(HsmctlError):
        for text in _texts(toml_document(config_text(configuration), str(configuration))):
            with suppress(RuntimeError, ValueError):  # not a path
                yield _real(configuration.parent / at_home(text))


def _texts(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _texts(each)
