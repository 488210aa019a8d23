"""Finds and reads the settings; options come before HSMCTL_* variables, then the context, then the default.

Unknown keys are refused with the most similar known key, and every error names the file and the key. The lab is never
implicit: it is chosen by its name or its folder. The AWS SDK reads the variables and files of AWS; only
AWS_ENDPOINT_URL is read here too, because the endpoint decides whether a context can be the lab.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from decimal import Decimal
from functools import cache
from pathlib import Path
from typing import Any

from hsmctl.base.documents import toml_document
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.home_paths import at_home
from hsmctl.base.settings import Context, ContextKind, Flags, Settings, Ui
from hsmctl.base.settings.lines import key_lines, line_of
from hsmctl.base.settings.values import context_values, nearest, refuse_unknown, table, ui_values
from hsmctl.base.text_file import read_text
from hsmctl.base.text_format import shell_word

LAB = "lab"
"""The reserved name of the context of the lab."""

EMULATOR_STATE = "emulator"
"""The folder, in the state folder, with the state of all contexts that have `emulator = true`."""

VARIABLES = (
    "HSMCTL_CONTEXT",
    "HSMCTL_CONFIG",
    "HSMCTL_STATE_HOME",
    "HSMCTL_LAB_HOME",
    "HSMCTL_SOFTHSM",
    "HSMCTL_SHARED_STATE",
)
"""The environment variables of hsmctl."""

_TOP = ("default_context", "context", "ui")


def load(flags: Flags, environ: Mapping[str, str] = os.environ) -> Settings:
    """The settings of this run: the chosen context, changed by the typed options.

    Raises:
        UsageError: the configuration or the options are invalid.
        Conflict: the lab was chosen and does not exist.
    """
    name = chosen(flags, environ)
    context = load_lab_context(folders(environ)).context if name == LAB else _configured(name, config_path(environ))
    return settings_for(context, flags, environ)


def settings_for(context: Context, flags: Flags, environ: Mapping[str, str]) -> Settings:
    """The settings of a run in this context, changed by the environment and the typed options."""
    settings = folders(environ)
    if context.emulator:
        settings = replace(settings, state_folder=settings.state_folder / EMULATOR_STATE)
    typed = {key: value for key in ("profile", "region", "endpoint_url") if (value := getattr(flags, key)) is not None}
    return replace(settings, context=replace(_with_state(_with_endpoint(context, environ), environ), **typed))


def folders(environ: Mapping[str, str] = os.environ) -> Settings:
    """The settings without a context, for their folders."""
    state = _named_path(environ, "HSMCTL_STATE_HOME") or _platform_folder("state")
    home = _named_path(environ, "HSMCTL_LAB_HOME") or state / "lab"
    return Settings(context=Context(), state_folder=state, lab_home=home)


def chosen(flags: Flags, environ: Mapping[str, str]) -> str | None:
    """The chosen context: from the options, HSMCTL_CONTEXT, or the lab if HSMCTL_LAB_HOME is set; else None."""
    if flags.lab and flags.context not in (None, LAB):
        raise UsageError("--lab and --context", "they select different contexts", "use only one of them")
    typed = LAB if flags.lab else flags.context
    return typed or environ.get("HSMCTL_CONTEXT") or (LAB if environ.get("HSMCTL_LAB_HOME") else None)


def load_lab_context(settings: Settings) -> Settings:
    """The settings with the context that `lab up` wrote.

    Raises:
        Conflict: there is no lab in its folder.
    """
    path = settings.lab_home / "context.toml"
    if not path.is_file():
        raise Conflict("no lab", f"{path} does not exist", "hsmctl lab up")
    found = read(path).get(LAB)
    if found is None or found.kind is not ContextKind.LAB:
        raise Conflict(str(path), "not the context of a lab", "hsmctl lab reset --yes")
    return replace(settings, context=found)


def config_path(environ: Mapping[str, str] = os.environ) -> Path:
    """The path of the configuration file: HSMCTL_CONFIG, or config.toml in the configuration folder of the system."""
    return _named_path(environ, "HSMCTL_CONFIG") or _platform_folder("config") / "config.toml"


def read(path: Path) -> dict[str, Context]:
    """All contexts of a configuration file by name; empty if there is no file.

    Raises:
        UsageError: the file is not TOML, or has an unknown key or an invalid value; names the line.
        Denied: the file cannot be read.
    """
    try:
        return contexts_in(config_text(path), path)
    except UsageError as error:
        file, _, key = error.what.partition(": ")
        line = line_of(key, key_lines(config_text(path))) if file == str(path) else None
        raise UsageError(f"{file}, line {line}: {key}" if line else error.what, error.why, error.hint) from error


def contexts_in(text: str, path: Path) -> dict[str, Context]:
    """The contexts of a file with this text; raises UsageError as `read` does, without the line."""
    document = toml_document(text, str(path), Decimal)
    refuse_unknown(document, _TOP, f"{path}: ")
    tables = table(document.get("context", {}), f"{path}: context", path)
    found = {name: context_from(name, raw, path) for name, raw in tables.items()}
    _ui(document, path)
    default = document.get("default_context")
    if default == LAB:
        raise UsageError(
            f"{path}: default_context", "the lab cannot be the default context", "use --lab or HSMCTL_CONTEXT=lab"
        )
    if default is not None and not isinstance(default, str):
        raise UsageError(f"{path}: default_context", "not a string", "hsmctl config use-context NAME")
    if default is not None and default not in found:
        raise UsageError(f"{path}: default_context", f"no context {default}", nearest(str(default), found))
    return found


def read_ui(path: Path) -> Ui:
    """The settings of the terminal UI in a configuration file.

    Raises:
        UsageError: the file has an unknown key or an invalid value.
        Denied: the file cannot be read.
    """
    return _ui(_document(path), path)


def _ui(document: Mapping[str, Any], path: Path) -> Ui:
    what = f"{path}: ui"
    return Ui(**ui_values(table(document.get("ui", {}), what, path), what, path))


def _configured(name: str | None, path: Path) -> Context:
    """The named context, else the default context, else an empty one."""
    known = read(path)
    wanted = name or _document(path).get("default_context")
    if wanted is None:
        return Context()
    if wanted not in known:
        why = f"contexts in {path}: {', '.join(known) or 'none'}" if path.exists() else f"{path} does not exist"
        raise UsageError(f"no context {wanted}", why, nearest(wanted, known) or "hsmctl config setup")
    return known[wanted]


def _with_endpoint(context: Context, environ: Mapping[str, str]) -> Context:
    """The context with the endpoint that the AWS SDK would read from the environment, so that it can be checked."""
    if context.endpoint_url or environ.get("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "").lower() == "true":
        return context
    return replace(context, endpoint_url=environ.get("AWS_ENDPOINT_URL") or None)


def _with_state(context: Context, environ: Mapping[str, str]) -> Context:
    """The context with the shared state of the environment; it cannot replace one that the context names."""
    if not (text := environ.get("HSMCTL_SHARED_STATE")):
        return context
    from hsmctl.base.state_url import state_url

    url = state_url(text, "HSMCTL_SHARED_STATE")
    if context.state not in (None, url):
        why = f"context {context.name} has its locks and holds in {context.state}"
        raise UsageError("HSMCTL_SHARED_STATE", why, "unset HSMCTL_SHARED_STATE")
    return replace(context, state=url)


def _named_path(environ: Mapping[str, str], name: str) -> Path | None:
    if environ.get(name):
        return at_home(environ[name]).absolute()
    return None


def _platform_folder(kind: str) -> Path:
    import platformdirs

    if kind == "state":
        return platformdirs.user_state_path("hsmctl")
    return platformdirs.user_config_path("hsmctl")


def _document(path: Path) -> dict[str, Any]:
    """The file as TOML; empty if it is not there."""
    return toml_document(config_text(path), str(path), Decimal)


def config_text(path: Path) -> str:
    """The text of a configuration file; empty if it is not there.

    Raises:
        UsageError: it is too large, or not text.
        Denied: it cannot be read.
    """
    try:
        if path.is_fifo():
            return _piped(path)
        return read_text(path)
    except (FileNotFoundError, NotADirectoryError):
        return ""
    except OSError as error:
        raise Denied(str(path), error.strerror or str(error), f"ls -l {shell_word(path)}") from error


@cache
def _piped(path: Path) -> str:
    """The text of a pipe, such as `HSMCTL_CONFIG=<(sops -d config.toml)`, which can be read only once."""
    return read_text(path)


def context_from(name: str, raw: object, path: Path) -> Context:
    """One context; its keys are the fields of Context, and the lab has a file with its secret access key."""
    what = f"{path}: context.{name}"
    found = table(raw, what, path)
    if (name == LAB) != (found.get("kind", "aws") == "lab"):
        raise UsageError(what, "the name lab and kind = lab are reserved for hsmctl lab up", "use another name")
    values = context_values(found, what, path, of_lab=name == LAB)
    if "secret_access_key_file" in values:
        values["secret_access_key"] = values.pop("secret_access_key_file")
    return Context(name=name, **values)
