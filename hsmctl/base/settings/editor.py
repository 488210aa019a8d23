"""Changes the configuration file; `config set`, the set-up and plans that save settings all come here.

Use it as `with edit_config(path) as file: file.set("prod", {"clients.app1.host": "app1.internal"})`. The file is
written once, at the end, and only if hsmctl can load it. Comments, order, line ends, encoding, mode, owner and symbolic
links stay. Writers wait for each other.

Each change is made twice, in the text and in the parsed document, and the two must agree afterwards. A `KeyPath`
locates a value in the document, such as `("context", "prod", "clients", 0, "host")`. A *member* is one client, token,
waiver, cluster or account; the first four parts of a path lead to it.
"""

import fcntl
import os
import re
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from copy import deepcopy
from decimal import Decimal
from itertools import pairwise
from pathlib import Path
from typing import Any

from hsmctl.base.documents import toml_document
from hsmctl.base.errors import Conflict, Denied, UsageError, file_errors
from hsmctl.base.private_files import atomic_writer, private_folder
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context, Flags
from hsmctl.base.settings.check import find_problems
from hsmctl.base.settings.hints import SECTION_NAME
from hsmctl.base.settings.keys import NAMED_BY, UI, SettingKey, SettingType, dotted_name, parse_key
from hsmctl.base.settings.loader import LAB, contexts_in
from hsmctl.base.settings.toml_text import KeyPath, TomlText
from hsmctl.base.settings.typed import typed_value, unknown_key
from hsmctl.base.settings.values import PARSERS, did_you_mean
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_file import decode_text, read_bytes
from hsmctl.base.waiver import Waiver

_HEAD = "# The contexts of hsmctl. `hsmctl help configuration` lists all settings.\n"
_REPLACES: Mapping[tuple[str, str], tuple[str, ...]] = {
    ("clients", "exec"): ("host", "user", "port"),
    ("clients", "host"): ("exec",),
    ("accounts", "role"): ("profile",),
    ("accounts", "profile"): ("role", "external_id"),
}
"""For a group and a key, the keys of the same member that conflict with it and are removed when it is set."""


class ConfigFile:
    """The configuration while it is being changed. Every method raises UsageError for a wrong name or value."""

    def __init__(self, path: Path, text: str) -> None:
        self.path = path
        self.warnings: list[str] = []
        """Problems that may fail later commands, such as a missing file. They are complete once the file is written."""
        self.removed: list[str] = []
        """The dotted keys that were removed, including those that conflicted with a newly set key."""
        self.was_written = False
        self._text = TomlText(text)
        self._document = self._text.document()
        """The intended content. The edited text must parse to the same."""

    @property
    def text(self) -> str:
        """Return the text with the changes so far."""
        return self._text.text

    @property
    def context_names(self) -> tuple[str, ...]:
        """Return the names of its contexts."""
        contexts = self._document.get("context")
        return tuple(contexts) if isinstance(contexts, dict) else ()

    @property
    def default_context(self) -> str:
        """Return the name of the default context; empty if there is none."""
        return str(self._document.get("default_context", ""))

    def contexts(self) -> dict[str, Context]:
        """Return the contexts with the changes so far."""
        return contexts_in(decode_text(self.text.encode(), str(self.path)), self.path)

    def has(self, context: str, name: str) -> bool:
        """Return whether the file has this setting or section."""
        return self._value(self._path_of(context, parse_key(name))) is not None

    def password_places(self, context: str) -> dict[str, str]:
        """Return the sources of a context's passwords by dotted key, as they would be typed.

        A command's arguments are left out, because they may be secret.
        """
        return dict(_password_places((), self._value(("context", context))))

    def add_context(self, name: str, *, like: str = "") -> None:
        """Add a context: an empty one, or a copy of the context that `like` names."""
        check_context_name(name)
        if name in self.context_names:
            raise UsageError(f"context {name}", "it exists", "choose another name")
        if not self.text.strip():
            self._text = TomlText(_HEAD)
        self._add_table(("context", name), self._value(("context", like)) or {})

    def add_first_context(self, name: str, flags: Flags, *, read_only: bool = True) -> None:
        """Add a default context for the profile and region given on the command line.

        It is read-only by default, because hsmctl without a context is read-only too.
        """
        self.add_context(name)
        self.set_default(name)
        settings = {"profile": flags.profile, "region": flags.region, "read_only": str(read_only)}
        self.set(name, {key: value for key, value in settings.items() if value})

    def add_comments(self, lines: str) -> None:
        """Append lines that are comments."""
        self._text.text += lines
        self._check_meaning()

    def set_default(self, name: str) -> None:
        """Make a context the default one."""
        if name == LAB:
            why = "it is never implicit"
            raise UsageError("the lab cannot be the default context", why, "export HSMCTL_CONTEXT=lab")
        self._check_exists(name)
        self._put(("default_context",), name)

    def set(self, context: str, settings: Mapping[str, str], *, add: bool = False, like: str = "") -> None:
        """Set values by dotted key, each as it is typed. A new client, token or cluster section is created.

        The key `cluster.NAME.name` is special: it renames that section. Any other text is converted to the setting's
        type (`key.kind`) and validated. Keys that begin with `ui` belong to the terminal UI, not to the context.

        Changing a `user` without its `password` in the same call adds a warning. Keys that conflict with the new one
        are removed: setting `clients.app1.exec` removes that client's `host`, `user` and `port`.

        Args:
            add: Whether a list is extended instead of replaced. A command line, though stored as a list, is always
                replaced.
            like: The cluster section of which a new one starts as a copy.
        """
        for name, text in settings.items():
            if section := renamed_section(name):
                self._rename_section(context, section, text, like)
                continue
            key = parse_key(name)
            value = typed_value(key, text)
            _check_value(key, value, self.path)
            # A key of three or more parts, such as `clients.app1.host`, belongs to a member.
            if len(key.parts) > 2 and key.parts[0] != UI:
                self._add_member(context, key, like)
            path = self._path_of(context, key)
            if add and isinstance(value, list) and key.kind is not SettingType.COMMAND:
                value = list(dict.fromkeys((*self._effective_list(context, path), *value)))
            if (
                key.kind is SettingType.TEXT
                and path[-1] == "user"
                and f"{name.removesuffix('user')}password" not in settings
            ):
                self._warn_of_kept_password(path, str(value))
            self._put(path, value)
            for replaced in _REPLACES.get((str(key.parts[0]), str(key.parts[-1])), ()):
                if self._value((*path[:-1], replaced)) is not None:
                    self._remove((*path[:-1], replaced))
                    self.removed.append(dotted_name((*key.parts[:-1], replaced)))

    def add_waiver(self, context: str, waiver: Waiver) -> None:
        """Add a waiver, which accepts a finding of an audit. Other waivers of the same rule stay."""
        self._check_exists(context)
        path = ("context", context, "waivers")
        if self._value(path) == []:
            self._remove(path)
        values = {"rule": waiver.rule, "about": waiver.about, "reason": waiver.reason, "until": waiver.until}
        self._add_table((*path, len(self._member_names(context, "waivers"))), values)

    def unset(self, context: str, name: str) -> None:
        """Remove a setting, or a whole client, token or cluster; also a key that hsmctl does not know.

        A known setting that is not set is ignored. An unknown key that the file lacks, or a member that does not exist,
        raises UsageError. A removed client is also taken off the `clients` lists of the clusters. Tables and lists that
        become empty are removed, but the context itself stays.
        """
        key = parse_key(name)
        path = self._path_of(context, key)
        removed_value = self._value(path)
        if removed_value is None and key.kind is SettingType.UNKNOWN:
            raise unknown_key(key)
        if key.kind is SettingType.MEMBER or len(key.parts) > 2:
            self._check_member(context, key, path)
        if removed_value is None:
            return
        self._remove(path)
        self.removed.append(str(key))
        if key.parts[0] == "clients" and key.kind is SettingType.MEMBER and isinstance(removed_value, dict):
            self._remove_from_clusters(context, removed_value.get("name"))
        # Remove the tables and lists that are empty now, from the inside out, but never the context.
        for length in range(len(path) - 1, 2, -1):
            if self._value(path[:length]) in ({}, []):
                self._remove(path[:length])
        if path[0] == "context" and context not in self._text.document().get("context", {}):
            self._text.add_section(path[:2], {})  # its last dotted key is gone

    def _rename_section(self, context: str, name: str, new_name: str, like: str) -> None:
        """Rename a cluster's section. If it is missing, it is first copied from the section `like`."""
        key = SettingKey(("cluster", name), SettingType.MEMBER)
        path = self._path_of(context, key)
        new_path = (*path[:-1], new_name)
        _check_value(
            SettingKey((*key.parts, SECTION_NAME), SettingType.TEXT),
            typed_value(SettingKey(key.parts, SettingType.TEXT), new_name),
            self.path,
        )
        if like:
            self._add_member(context, key, like)
        self._check_member(context, key, path)
        if new_name == name:
            return
        if self._value(new_path) is not None:
            raise UsageError(f"cluster.{new_name}", "that section exists", "choose another name, or remove it first")
        if self._text.rename(path, new_name):
            self._parent(path)[new_name] = self._parent(path).pop(name)
            self._check_meaning()
        else:
            self._add_table(new_path, self._value(path))
            self._remove(path)

    def _warn_of_kept_password(self, path: KeyPath, user: str) -> None:
        """Warn if `user` changes while `password` stays.

        Logins with the former user's password would count towards locking the new user.
        """
        former_user = self._value(path)
        if former_user and str(former_user).lower() != user.lower() and self._value((*path[:-1], "password")):
            self.warnings.append(
                f"password is still the one that {former_user} had; set it too unless it is that of {user}"
            )

    def _check_exists(self, context: str) -> None:
        names = self.context_names
        if context not in names:
            why = f"contexts in {self.path}: {', '.join(names) or 'none'}"
            raise UsageError(f"no context {context}", why, did_you_mean(context, names) or "hsmctl config setup")

    def _check_member(self, context: str, key: SettingKey, path: KeyPath) -> None:
        """Raise UsageError unless the member to which the key belongs exists."""
        if key.parts[0] != UI and self._value(path[:4]) is None:
            members = self._member_names(context, str(key.parts[0]))
            why = f"{key.parts[0]} has only: {', '.join(members)}" if members else "the context has none"
            raise UsageError(f"no {dotted_name(key.parts[:2])}", why, did_you_mean(str(key.parts[1]), members))

    def _member_names(self, context: str, group: str) -> list[str]:
        members = self._value(("context", context, group))
        if isinstance(members, list) and group in NAMED_BY:
            return [str(member.get(NAMED_BY[group], "")) if isinstance(member, dict) else "" for member in members]
        return list(members) if isinstance(members, dict) else []

    def _path_of(self, context: str, key: SettingKey) -> KeyPath:
        """Return the path at which a key is, or would be added, in the document.

        The name of a client, token or waiver becomes its index in the list. User names match in any case.
        """
        if key.parts[0] == UI:
            return key.parts
        self._check_exists(context)
        parts = list(key.parts)
        if parts[0] in NAMED_BY and len(parts) > 1 and isinstance(parts[1], str):
            names = self._member_names(context, str(parts[0]))
            if names.count(parts[1]) > 1:
                fix = f"choose one by its position, such as '{parts[0]}[{names.index(parts[1])}]'"
                raise UsageError(str(key), f"several {parts[0]} have this name", fix)
            parts[1] = names.index(parts[1]) if parts[1] in names else len(names)
        is_by_user = parts[-2:-1] in (["passwords"], ["admin_keys"])
        if is_by_user and isinstance(users := self._value(("context", context, *parts[:-1])), dict):
            parts[-1] = next((user for user in users if user.lower() == str(parts[-1]).lower()), parts[-1])
        return ("context", context, *parts)

    def _add_member(self, context: str, key: SettingKey, like: str) -> None:
        """Add the client, token, waiver or cluster that the key belongs to, unless it exists.

        A member that is addressed by its index must exist already. A new client, token or waiver is appended to its
        list, with only the key that names it (`NAMED_BY`). A new cluster section is empty, or a copy of the section
        `like`.
        """
        group, name = key.parts[:2]
        path = self._path_of(context, key)[:4]
        if self._value(path) is not None:
            return
        if isinstance(name, int):
            self._check_member(context, key, path)
        elif group in NAMED_BY:
            if self._value(path[:3]) == []:
                self._remove(path[:3])
            self._add_table(path, {NAMED_BY[str(group)]: name})
        elif group == "cluster" and like:
            self._check_member(context, SettingKey((group, like), SettingType.MEMBER), (*path[:3], like))
            self._add_table(path, self._value((*path[:3], like)))
        elif group == "cluster":
            self._add_table(path, {})

    def _effective_list(self, context: str, path: KeyPath) -> list[object]:
        """Return the list that --add extends. A cluster without its own starts from the inherited list.

        For `clients`, it inherits the hosts that no cluster's section lists; for any other key, the context's list.
        `path[2]` is the key within the context, and so `cluster` for a path into a cluster's section.
        """
        own_list = self._value(path)
        if own_list is not None or path[2] != "cluster":
            return own_list if isinstance(own_list, list) else []
        if path[-1] != "clients":
            return list(self._value(("context", context, path[-1])) or [])
        assigned = [name for _, names in self._cluster_clients(context) for name in names]
        return [name for name in self._member_names(context, "clients") if name not in assigned]

    def _cluster_clients(self, context: str) -> Iterator[tuple[KeyPath, list[object]]]:
        """Yield the path and the value of `clients` in each cluster section that sets it."""
        for cluster in self._member_names(context, "cluster"):
            path = ("context", context, "cluster", cluster, "clients")
            if isinstance(names := self._value(path), list):
                yield path, names

    def _remove_from_clusters(self, context: str, client: object) -> None:
        for path, names in list(self._cluster_clients(context)):
            self._put(path, [name for name in names if name != client])

    def _value(self, path: KeyPath) -> Any:  # noqa: ANN401 - any value of TOML
        """Return the value at a path, or None if there is none."""
        value: Any = self._document
        for part in path:
            is_in_table = isinstance(value, dict) and part in value
            is_in_list = isinstance(value, list) and isinstance(part, int) and part < len(value)
            if not (is_in_table or is_in_list):
                return None
            value = value[part]
        return value

    def _put(self, path: KeyPath, value: object) -> None:
        current = self._value(path)
        if current == value and type(current) is type(value):
            return
        if path[0] == UI and UI not in self._document:
            self._add_table((UI,), {})
        self._parent(path)[path[-1]] = deepcopy(value)
        self._text.put(path, value)
        self._check_meaning()

    def _add_table(self, path: KeyPath, values: Mapping[str, object]) -> None:
        parent = self._parent(path)
        if isinstance(parent, list):
            parent.append(deepcopy(values))
        else:
            parent[path[-1]] = deepcopy(values)
        self._text.add_section(path, values)
        self._check_meaning()

    def _remove(self, path: KeyPath) -> None:
        del self._parent(path)[path[-1]]
        self._text.remove(path)
        self._check_meaning()

    def _parent(self, path: KeyPath) -> Any:  # noqa: ANN401 - a table or a list
        """Return the table or list that holds the value at `path`, and create it if it is missing.

        Raises UsageError if a value of another type stands in its place.
        """
        parent: Any = self._document
        for depth, (part, inner) in enumerate(pairwise(path), 1):
            kind = list if isinstance(inner, int) else dict
            parent = parent[part] if isinstance(part, int) else parent.setdefault(part, kind())
            if not isinstance(parent, kind):
                why = f"not a {'list' if kind is list else 'section'}"
                raise UsageError(f"{self.path}: {dotted_name(path[:depth])}", why, "hsmctl config check")
        return parent

    def _check_meaning(self) -> None:
        """Raise Conflict unless the edited text parses to the intended document.

        In unusually written TOML, an edit could change another setting.
        """
        try:
            is_right = _without_empty(self._text.document()) == _without_empty(self._document)
        except ValueError:
            is_right = False
        if not is_right:
            raise Conflict(str(self.path), "this change does not fit the way it is written", "make it in an editor")


def renamed_section(key: str) -> str:
    """Return the NAME of a key `cluster.NAME.name`; empty for any other key."""
    section, _, last_part = key.rpartition(".")
    if last_part == SECTION_NAME and section.startswith("cluster.") and parse_key(key).kind is SettingType.MEMBER:
        return str(parse_key(section).parts[1])
    return ""


def context_name_for(profile: str | None) -> str:
    """Derive a valid name for a new context from its AWS profile."""
    name = "-".join(re.findall(r"[A-Za-z0-9]+", profile or ""))[:64]
    return "default" if name in ("", LAB) else name


def check_context_name(name: str) -> None:
    """Raise UsageError unless a new context can have this name."""
    if name == LAB:
        raise UsageError("The name lab is reserved for the lab", "", "choose another name")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}", name):
        raise UsageError("A context's name has letters, digits, - and _", "", "choose a name such as prod")


@contextmanager
def edit_config(path: Path, environ: Mapping[str, str] = os.environ) -> Iterator[ConfigFile]:
    """Yield the configuration for changes, and write or create the file when the `with` block ends.

    Other writers wait meanwhile, so do nothing slow in the block. Raises UsageError if the file is not TOML or the
    changes make it invalid, and another HsmctlError if it cannot be written.
    """
    target = Path(os.path.realpath(path))
    if path.exists() and not path.is_file():
        raise Conflict(str(path), "it is not a file that can be changed", "set HSMCTL_CONFIG to the file itself")
    with _lock_folder(path, target.parent):
        data = _read_config(path, target)
        toml_document(decode_text(data, str(path)), str(path))
        original = data.decode("utf-8-sig")  # with its own line ends
        file = ConfigFile(path, original)
        yield file
        if file.text != original:
            file.warnings += _new_problems(ConfigFile(path, original), file, environ)
            _replace_file(path, target, data, file.text.encode())
            file.was_written = True


def _check_value(key: SettingKey, value: object, path: Path) -> None:
    if isinstance(value, float):
        value = Decimal(str(value))  # as the loader reads it
    try:
        PARSERS[key.kind](value, str(key), path)
    except UsageError as error:
        raise UsageError(str(key), error.why, "see hsmctl help configuration") from error


def _new_problems(before: ConfigFile, after: ConfigFile, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each new problem that may be resolved later, such as a missing file.

    Those are the problems whose cause may lie in another file, a program or an AWS profile (`is_outside`), and missing
    files that a later command will create (`is_note`). Any other new problem means that the change has made a setting
    wrong, and raises UsageError. A file that was already invalid only gets a warning, so that it can be corrected step
    by step.
    """
    try:
        old_contexts = before.contexts()
    except UsageError:
        old_contexts = None
    try:
        contexts = after.contexts()
    except UsageError as error:
        if old_contexts is not None:
            raise UsageError(error.what.removeprefix(f"{after.path}: "), error.why, error.hint) from error
        yield f"the file still has an error: {error}"
        return
    for name, context in contexts.items():
        old_context = (contexts if old_contexts is None else old_contexts).get(name)
        if old_context == context:
            continue
        old_reasons = {problem.why for problem in find_problems(old_context, environ)} if old_context else set()
        for problem in find_problems(context, environ):
            if problem.why in old_reasons:
                continue
            if not (problem.is_note or problem.is_outside):
                raise UsageError(problem.key, problem.why, problem.fix)
            yield f"{problem.key}: {problem.why}"


def _password_places(path: KeyPath, value: object) -> Iterator[tuple[str, str]]:
    """Yield the dotted key and the source of every password below `value`, which is at `path`."""
    if isinstance(value, list):
        for index, element in enumerate(value):
            yield from _password_places((*path, index), element)
    if not isinstance(value, dict):
        return
    for name, inner in value.items():
        # A source is the table at `password` or `passwords.USER`; its key is the kind, such as `file`.
        if path[-1:] != ("password",) and path[-2:-1] != ("passwords",):
            yield from _password_places((*path, name), inner)
        elif name == SourceKind.COMMAND and isinstance(inner, list) and inner:
            yield dotted_name(path), f"{name}:{inner[0]}" + (" ..." if inner[1:] else "")
        elif name in tuple(SourceKind) and Source(SourceKind(name)).is_writable:
            parts = inner if isinstance(inner, list) else [inner]
            yield dotted_name(path), f"{name}:{'/'.join(map(str, parts))}"


def _without_empty(value: object) -> object:
    """Drop the tables without keys, which may or may not be written down."""
    if isinstance(value, list):
        return [_without_empty(element) for element in value]
    if isinstance(value, dict):
        pruned = {key: _without_empty(inner) for key, inner in value.items()}
        return {key: inner for key, inner in pruned.items() if inner not in ({}, [])}
    return value


@contextmanager
def _lock_folder(path: Path, folder: Path) -> Iterator[None]:
    """Lock the folder and not the file, because the file is replaced by a new one."""
    with file_errors(path, "written"):
        descriptor = os.open(private_folder(folder), os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        with suppress(OSError):  # NFS locks no folders; `_replace_file` still notices another writer
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _read_config(path: Path, target: Path) -> bytes:
    """Return the bytes of the file; empty if it is missing. `target` is `path` with links resolved."""
    with file_errors(path, "read"):
        return read_bytes(target) if os.path.lexists(target) else b""


def _replace_file(path: Path, target: Path, old: bytes, new: bytes) -> None:
    """Replace the file atomically with its mode and owner kept, unless its content is no longer `old`."""
    with file_errors(path, "written"):
        status = target.stat() if target.exists() else None
        mode = stat.S_IMODE(status.st_mode) if status else 0o600
        if not mode & stat.S_IWUSR:
            raise Denied(str(path), "the file is read-only", shell_line(t"chmod u+w {target}"))
        with atomic_writer(target, mode) as stream:
            if status:
                with suppress(PermissionError):
                    os.fchown(stream.fileno(), status.st_uid, status.st_gid)
            stream.write(new)
            if _read_config(path, target) != old:
                raise Conflict(str(path), "another program has just changed it", "run the command again")
