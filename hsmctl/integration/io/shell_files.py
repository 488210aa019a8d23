"""Reads, writes and restores the files of a host, with a POSIX shell and GNU coreutils."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from shlex import join, quote

from hsmctl.integration.io.shell import HostShell
from hsmctl.integration.rules.file_parts import EditedFile, FileChanges, OwnFile
from hsmctl.integration.rules.host import HostFile

_READ = """n=0
for path; do
  if [ -e "$path" ]; then
    if [ ! -f "$path" ]; then content=
    elif [ "${path%.so}" != "$path" ]; then content=$(sha256sum < "$path" | base64 -w0)
    elif [ "$(stat -Lc %s "$path")" -gt 4194304 ]; then echo "$path is larger than 4 MiB" >&2; exit 1
    else content=$(base64 -w0 "$path"); fi
    echo "file $n $(stat -Lc '%a %U' "$path") $content"
  elif [ -L "$path" ]; then echo "dangling $n"
  fi
  n=$((n + 1))
done"""
_FILE = re.compile(r"^file ([0-9]+) ([0-7]+) (\S+) ([A-Za-z0-9+/=]*)$", re.MULTILINE)
_SAVE = """rm -rf "$folder" "$folder.new"; mkdir -p "${folder%/*}"; mkdir -m 700 "$folder.new"; n=0
for path; do [ ! -e "$path" ] || cp -aL "$path" "$folder.new/$n"; n=$((n + 1)); done
sync -f "$folder.new"; mv "$folder.new" "$folder"
"""
_RESTORE = """[ -d "$folder" ] || exit 0; n=0
for path; do
  if [ -z "$path" ]; then :
  elif [ ! -e "$folder/$n" ]; then [ ! -e "$path" ] || rm -f "$path"
  elif ! cmp -s "$folder/$n" "$path" || [ "$(stat -c %a%U "$folder/$n")" != "$(stat -Lc %a%U "$path")" ]; then
    path=$(readlink -m "$path"); cp -a --remove-destination "$folder/$n" "$path.hsmctl"; mv -fT "$path.hsmctl" "$path"
  fi
  n=$((n + 1))
done"""


@dataclass(frozen=True, slots=True)
class ServiceFiles:
    """The files of one host."""

    shell: HostShell

    def find(self, folder: str, pattern: str) -> Sequence[str]:
        """The paths in a folder that match a pattern with *, ? and [a-z]."""
        pieces = re.split(r"([*?]|\[[!^]?[\w.-]+\])", f"{folder}/{pattern}")
        word = "".join(each.replace("[^", "[!") if place % 2 else quote(each) for place, each in enumerate(pieces))
        script = f'for path in {word}; do [ ! -e "$path" ] || printf "path %s\\n" "$path"; done'
        return re.findall(r"^path (.*)$", self.shell.run(f"listing {folder}/{pattern}", script), re.MULTILINE)

    def read(self, paths: Sequence[str], *, dangling: bool = False) -> Mapping[str, HostFile]:
        """Those of the files and folders that exist, and links to nothing if they are wanted.

        Libraries (*.so) have their SHA-256 as content.
        """
        said = self.shell.run("reading files", f"set -- {join(paths)}", _READ)
        links = re.findall(r"^dangling ([0-9]+)$", said, re.MULTILINE) if dangling else ()
        return {paths[int(place)]: HostFile(dangling=True) for place in links} | {
            paths[int(place)]: HostFile(base64.b64decode(content).decode(errors="surrogateescape"), int(mode, 8), owner)
            for place, mode, owner, content in _FILE.findall(said)
        }

    def write(self, changes: FileChanges) -> None:
        """Write every file beside its place, and only then move them all there."""
        written = [(path, change) for path, change in changes.items() if change]
        places = range(len(written))
        self.shell.run(
            "writing files",
            "trap 'rm -f " + " ".join(f'"$new{place}"' for place in places) + "' EXIT",
            *(line for place, (path, change) in enumerate(written) for line in _staging(place, path, change)),
            *(f'mv -fT "$new{place}" "$path{place}"' for place in places),
            f"rm -f {join(path for path in reversed(list(changes)) if changes[path] is None)}",
        )

    def save(self, paths: Sequence[str], folder: str) -> None:
        """Keep a copy of the files in a private folder."""
        self.shell.run("saving files", f"folder={quote(folder)}; set -- {join(paths)}", _SAVE)

    def restore(self, paths: Sequence[str], folder: str) -> None:
        """Put back what `save` found, and delete files that did not exist then; nothing if the folder is gone.

        The paths are those of `save`; an empty one is skipped.
        """
        self.shell.run("restoring files", f"folder={quote(folder)}; set -- {join(paths)}", _RESTORE)

    def discard(self, folders: Sequence[str], if_empty: Sequence[str]) -> None:
        """Delete folders with their content, and then other folders if they are empty."""
        self.shell.run("deleting folders", f"rm -rf {join(folders)}", f"rmdir {join(if_empty)} 2>/dev/null || true")


def _staging(place: int, path: str, change: OwnFile | EditedFile) -> Iterator[str]:
    """Write a temporary file. printf is part of the shell, so the content is in no process's arguments."""
    yield f"path={quote(path)}" if isinstance(change, OwnFile) else f"path=$(readlink -m {quote(path)})"
    yield f'mkdir -p "${{path%/*}}"; new=$(mktemp "${{path%/*}}/.hsmctl.XXXXXX"); path{place}=$path; new{place}=$new'
    if isinstance(change, OwnFile) and change.copy_of:
        yield f'cat {quote(change.copy_of)} > "$new"'
    else:
        encoded = base64.b64encode(change.content.encode(errors="surrogateescape")).decode()
        yield f"printf %s '{encoded}' | base64 -d > \"$new\""
    if isinstance(change, OwnFile):
        yield f'chmod {change.mode:o} "$new"; chown -h {quote(change.owner)}: "$new"'
    else:
        yield 'if [ -e "$path" ]; then cp -a --attributes-only "$path" "$new"; touch "$new"; else chmod 644 "$new"; fi'
    yield 'sync "$new"'
