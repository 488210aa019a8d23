"""Reads, writes, backs up and restores files on a client host, with a POSIX shell and GNU coreutils.

The `integration` commands use `ServiceFiles` for a service's configuration and PIN files. Each method runs one script
on the host, and file contents travel in base64. The scripts identify a file by its index in the list of paths, both in
their output and in the backup folder.
"""

import base64
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from shlex import quote

from hsmctl.base.shell_lines import posix_line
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
"""Prints `file INDEX MODE OWNER BASE64` for each argument that exists, and `dangling INDEX` for a broken link."""
_FILE = re.compile(r"^file ([0-9]+) ([0-7]+) (\S+) ([A-Za-z0-9+/=]*)$", re.MULTILINE)
_SAVE = """rm -rf "$folder" "$folder.new"; mkdir -p "${folder%/*}"; mkdir -m 700 "$folder.new"; n=0
for path; do [ ! -e "$path" ] || cp -aL "$path" "$folder.new/$n"; n=$((n + 1)); done
sync -f "$folder.new"; mv "$folder.new" "$folder"
"""
"""Copies each argument that exists to `$folder/INDEX`. The folder gets its name only when it is complete."""
_RESTORE = """[ -d "$folder" ] || exit 0; n=0
for path; do
  if [ -z "$path" ]; then :
  elif [ ! -e "$folder/$n" ]; then [ ! -e "$path" ] || rm -f "$path"
  elif ! cmp -s "$folder/$n" "$path" || [ "$(stat -c %a%U "$folder/$n")" != "$(stat -Lc %a%U "$path")" ]; then
    path=$(readlink -m "$path"); cp -a --remove-destination "$folder/$n" "$path.hsmctl"; mv -fT "$path.hsmctl" "$path"
  fi
  n=$((n + 1))
done"""
"""Puts back each argument whose content, mode or owner differs from `$folder/INDEX`. A file without a copy there is
deleted, and an empty argument is skipped."""


@dataclass(frozen=True, slots=True)
class ServiceFiles:
    """Access to the files of one host through its shell."""

    shell: HostShell

    def find(self, folder: str, pattern: str) -> Sequence[str]:
        """Return the paths in a folder that match a glob pattern with *, ? and [a-z]."""
        pieces = re.split(r"([*?]|\[[!^]?[\w.-]+\])", f"{folder}/{pattern}")
        # Odd pieces are the wildcards, which must stay unquoted; POSIX shells write [^a] as [!a].
        quoted_pattern = "".join(
            piece.replace("[^", "[!") if index % 2 else quote(piece) for index, piece in enumerate(pieces)
        )
        script = f'for path in {quoted_pattern}; do [ ! -e "$path" ] || printf "path %s\\n" "$path"; done'
        return re.findall(r"^path (.*)$", self.shell.run(f"listing {folder}/{pattern}", script), re.MULTILINE)

    def read(self, paths: Sequence[str], *, dangling: bool = False) -> Mapping[str, HostFile]:
        """Read the files and folders, and return those that exist, by path.

        The content of a folder is empty, and that of a library (*.so) is its SHA-256.

        Args:
            dangling: Whether broken symbolic links are returned too.
        """
        output = self.shell.run("reading files", posix_line(t"set -- {paths}"), _READ)
        broken_links = re.findall(r"^dangling ([0-9]+)$", output, re.MULTILINE) if dangling else ()
        return {paths[int(index)]: HostFile(dangling=True) for index in broken_links} | {
            paths[int(index)]: HostFile(base64.b64decode(content).decode(errors="surrogateescape"), int(mode, 8), owner)
            for index, mode, owner, content in _FILE.findall(output)
        }

    def write(self, changes: FileChanges) -> None:
        """Write all contents to temporary files, and only then move them into place.

        Finally, the paths whose change is None are deleted, in reverse order.

        Args:
            changes: What to do, by path. An `OwnFile` replaces the path, with its own mode and owner. An `EditedFile`
                is new content for somebody else's file, which keeps its attributes; a link to it is followed.
        """
        files_to_write = [(path, change) for path, change in changes.items() if change]
        indexes = range(len(files_to_write))
        self.shell.run(
            "writing files",
            "trap 'rm -f " + " ".join(f'"$new{index}"' for index in indexes) + "' EXIT",
            *(
                line
                for index, (path, change) in enumerate(files_to_write)
                for line in _temp_file_script(index, path, change)
            ),
            *(f'mv -fT "$new{index}" "$path{index}"' for index in indexes),
            posix_line(t"rm -f {[path for path in reversed(list(changes)) if changes[path] is None]}"),
        )

    def save(self, paths: Sequence[str], folder: str) -> None:
        """Back up the files in a private folder on the host, replacing an earlier backup there."""
        self.shell.run("saving files", posix_line(t"folder={folder}; set -- {paths}"), _SAVE)

    def restore(self, paths: Sequence[str], folder: str) -> None:
        """Restore the files that `save` backed up, and delete those that did not exist then.

        Nothing happens if the backup folder is gone.

        Args:
            paths: The list that `save` was given, in the same order. An empty string in place of a path skips that
                file.
        """
        self.shell.run("restoring files", posix_line(t"folder={folder}; set -- {paths}"), _RESTORE)

    def discard(self, folders: Sequence[str], if_empty: Sequence[str]) -> None:
        """Delete folders with their content, and then other folders if they are empty."""
        self.shell.run(
            "deleting folders", posix_line(t"rm -rf {folders}"), posix_line(t"rmdir {if_empty} 2>/dev/null || true")
        )


def _temp_file_script(index: int, path: str, change: OwnFile | EditedFile) -> Iterator[str]:
    """Yield the shell lines that write a file's new content to a temporary file next to it.

    They leave the target in `$path<index>` and the temporary file in `$new<index>`. printf is built into the shell, so
    the content appears in no process's arguments.
    """
    yield posix_line(t"path={path}") if isinstance(change, OwnFile) else posix_line(t"path=$(readlink -m {path})")
    yield f'mkdir -p "${{path%/*}}"; new=$(mktemp "${{path%/*}}/.hsmctl.XXXXXX"); path{index}=$path; new{index}=$new'
    if isinstance(change, OwnFile) and change.copy_of:
        yield posix_line(t'cat {change.copy_of} > "$new"')
    else:
        encoded = base64.b64encode(change.content.encode(errors="surrogateescape")).decode()
        yield f"printf %s '{encoded}' | base64 -d > \"$new\""
    if isinstance(change, OwnFile):
        yield posix_line(t'chmod {change.mode:o} "$new"; chown -h {change.owner}: "$new"')
    else:
        yield 'if [ -e "$path" ]; then cp -a --attributes-only "$path" "$new"; touch "$new"; else chmod 644 "$new"; fi'
    yield 'sync "$new"'
