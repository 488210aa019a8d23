"""Reads the configuration file and selects the context for this run.

Command-line options override HSMCTL_* variables, which override the context, which overrides the defaults. An unknown
key is refused with the most similar known key, and every error names the file and the key. The lab is never the
default: it is selected by its name or its folder.

The AWS SDK reads AWS's own variables and files. Only AWS_ENDPOINT_URL is read here too, because the endpoint decides
whether a context can be the lab.
"""

import os
from collections.abc import Mapping
from dataclasses import replace
from decimal import Decimal
from functools import cache
from pathlib import Path
from typing import Any

from hsmctl.base.documents import toml_document
from hsmctl.base.errors import Conflict, Denied, UsageError, file_errors
from hsmctl.base.home_paths import expand_home
from hsmctl.base.private_files import is_present
from hsmctl.base.settings import Context, ContextKind, Flags, Settings, Ui
from hsmctl.base.settings.lines import key_lines, line_of
from hsmctl.base.settings.values import context_values, did_you_mean, refuse_unknown, require_table, ui_values
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_file import read_text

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

_TOP_LEVEL_KEYS = ("default_context", "context", "ui")


def load(flags: Flags, environ: Mapping[str, str] = os.environ) -> Settings:
    """Return the settings of this run: the selected context, overridden by the command-line options.

    Raises UsageError if the configuration or the options are invalid, and Conflict if the lab is selected but does not
    exist.
    """
    name = selected_context(flags, environ)
    context = load_lab_context(folders(environ)).context if name == LAB else _load_context(name, config_path(environ))
    return settings_for(context, flags, environ)


def settings_for(context: Context, flags: Flags, environ: Mapping[str, str]) -> Settings:
    """Return the settings of a run in this context, overridden by the environment and the options."""
    settings = folders(environ)
    if context.emulator:
        settings = replace(settings, state_folder=settings.state_folder / EMULATOR_STATE)
    overrides = {
        key: value for key in ("profile", "region", "endpoint_url") if (value := getattr(flags, key)) is not None
    }
    return replace(settings, context=replace(_with_state(_with_endpoint(context, environ), environ), **overrides))


def folders(environ: Mapping[str, str] = os.environ) -> Settings:
    """Return settings with an empty context, for callers that need only the state and lab folders."""
    state = _path_from_variable(environ, "HSMCTL_STATE_HOME") or _platform_folder("state")
    home = _path_from_variable(environ, "HSMCTL_LAB_HOME") or state / "lab"
    return Settings(context=Context(), state_folder=state, lab_home=home)


def selected_context(flags: Flags, environ: Mapping[str, str]) -> str | None:
    """Return the name of the context that the options or the environment select, or None.

    Options come first, then HSMCTL_CONTEXT, then the lab if HSMCTL_LAB_HOME is set.
    """
    if flags.lab and flags.context not in (None, LAB):
        raise UsageError("--lab and --context", "they select different contexts", "use only one of them")
    from_options = LAB if flags.lab else flags.context
    return from_options or environ.get("HSMCTL_CONTEXT") or (LAB if environ.get("HSMCTL_LAB_HOME") else None)


def load_lab_context(settings: Settings) -> Settings:
    """Return the settings with the context that `lab up` wrote into the lab's folder.

    Raises Conflict if that folder has no lab.
    """
    path = settings.lab_home / "context.toml"
    with file_errors(path, "read"):
        if not is_present(path):
            raise Conflict("no lab", f"{path} does not exist", "hsmctl lab up")
    context = read(path).get(LAB)
    if context is None or context.kind is not ContextKind.LAB:
        raise Conflict(str(path), "not the context of a lab", "hsmctl lab reset --yes")
    return replace(settings, context=context)


def config_path(environ: Mapping[str, str] = os.environ) -> Path:
    """Return HSMCTL_CONFIG, or else the path of config.toml in the user's configuration folder."""
    return _path_from_variable(environ, "HSMCTL_CONFIG") or _platform_folder("config") / "config.toml"


def read(path: Path) -> dict[str, Context]:
    """Return all contexts of a configuration file by name; none if the file does not exist.

    Raises UsageError, with the line number, if the file is not TOML or has an unknown key or an invalid value. Raises
    Denied if it cannot be read.
    """
    try:
        return contexts_in(config_text(path), path)
    except UsageError as error:
        file, _, key = error.what.partition(": ")
        line = line_of(key, key_lines(config_text(path))) if file == str(path) else None
        raise UsageError(f"{file}, line {line}: {key}" if line else error.what, error.why, error.hint) from error


def contexts_in(text: str, path: Path) -> dict[str, Context]:
    """Parse and validate the text of a configuration file, and return its contexts by name.

    Raises UsageError as `read` does, but without the line number.
    """
    document = toml_document(text, str(path), Decimal)
    refuse_unknown(document, _TOP_LEVEL_KEYS, f"{path}: ")
    tables = require_table(document.get("context", {}), f"{path}: context", path)
    contexts = {name: context_from(name, raw, path) for name, raw in tables.items()}
    _parse_ui(document, path)
    default = document.get("default_context")
    if default == LAB:
        raise UsageError(
            f"{path}: default_context", "the lab cannot be the default context", "use --lab or HSMCTL_CONTEXT=lab"
        )
    if default is not None and not isinstance(default, str):
        raise UsageError(f"{path}: default_context", "not a string", "hsmctl config use-context NAME")
    if default is not None and default not in contexts:
        raise UsageError(f"{path}: default_context", f"no context {default}", did_you_mean(str(default), contexts))
    return contexts


def read_ui(path: Path) -> Ui:
    """Return the settings of the terminal UI from a configuration file.

    Raises UsageError for an unknown key or an invalid value, and Denied if the file cannot be read.
    """
    return _parse_ui(_document(path), path)


def _parse_ui(document: Mapping[str, Any], path: Path) -> Ui:
    what = f"{path}: ui"
    return Ui(**ui_values(require_table(document.get("ui", {}), what, path), what, path))


def _load_context(name: str | None, path: Path) -> Context:
    """Return the named context; without a name the default context, or else an empty one."""
    contexts = read(path)
    selected_name = name or _document(path).get("default_context")
    if selected_name is None:
        return Context()
    if selected_name not in contexts:
        why = f"contexts in {path}: {', '.join(contexts) or 'none'}" if path.exists() else f"{path} does not exist"
        raise UsageError(
            f"no context {selected_name}", why, did_you_mean(selected_name, contexts) or "hsmctl config setup"
        )
    return contexts[selected_name]


def _with_endpoint(context: Context, environ: Mapping[str, str]) -> Context:
    """Add the endpoint that the AWS SDK would take from the environment, so that it can be checked."""
    if context.endpoint_url or environ.get("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "").lower() == "true":
        return context
    return replace(context, endpoint_url=environ.get("AWS_ENDPOINT_URL") or None)


def _with_state(context: Context, environ: Mapping[str, str]) -> Context:
    """Add the shared state that HSMCTL_SHARED_STATE names. It must not differ from the context's own."""
    if not (text := environ.get("HSMCTL_SHARED_STATE")):
        return context
    from hsmctl.base.state_url import state_url

    url = state_url(text, "HSMCTL_SHARED_STATE")
    if context.state not in (None, url):
        why = f"context {context.name} has its locks and holds in {context.state}"
        raise UsageError("HSMCTL_SHARED_STATE", why, "unset HSMCTL_SHARED_STATE")
    return replace(context, state=url)


def _path_from_variable(environ: Mapping[str, str], name: str) -> Path | None:
    if environ.get(name):
        return expand_home(environ[name]).absolute()
    return None


def _platform_folder(kind: str) -> Path:
    import platformdirs

    if kind == "state":
        return platformdirs.user_state_path("hsmctl")
    return platformdirs.user_config_path("hsmctl")


def _document(path: Path) -> dict[str, Any]:
    """Return the parsed TOML of the file; empty if the file does not exist."""
    return toml_document(config_text(path), str(path), Decimal)


def config_text(path: Path) -> str:
    """Return the text of a configuration file; empty if it does not exist.

    Raises UsageError if it is too large or not text, and Denied if it cannot be read.
    """
    try:
        if path.is_fifo():
            return _read_pipe(path)
        return read_text(path)
    except FileNotFoundError, NotADirectoryError:
        return ""
    except OSError as error:
        raise Denied(str(path), error.strerror or str(error), shell_line(t"ls -l {path}")) from error


@cache
def _read_pipe(path: Path) -> str:
    """Read and cache a pipe, such as `HSMCTL_CONFIG=<(sops -d config.toml)`, which can be read only once."""
    return read_text(path)


def context_from(name: str, raw: object, path: Path) -> Context:
    """Validate the TOML table of one context, and return it as a `Context`.

    The keys are the fields of `Context`, except that the lab names a file with its secret access key.
    """
    what = f"{path}: context.{name}"
    context_table = require_table(raw, what, path)
    if (name == LAB) != (context_table.get("kind", "aws") == "lab"):
        raise UsageError(what, "the name lab and kind = lab are reserved for hsmctl lab up", "use another name")
    values = context_values(context_table, what, path, of_lab=name == LAB)
    if "secret_access_key_file" in values:
        values["secret_access_key"] = values.pop("secret_access_key_file")
    return Context(name=name, **values)
