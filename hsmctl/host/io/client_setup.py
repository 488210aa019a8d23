"""Reads and changes the installation of Client SDK 5 on client hosts, for `client check` and its fixes.

All shell scripts here are constant and get their values on standard input. Changes go through AWS's configure tools
where possible. Those accept no addresses for a file with several clusters, so hsmctl edits the servers of such an entry
itself, and also an entry's cluster id.
"""

import base64
import json
import platform
import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable, UsageError
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.base.settings.hints import allow_sudo
from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import SILENCE_SECONDS, deadline_for_answer
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.context_clients import ContextClients
from hsmctl.host.io.host_files import HostFiles, check_no_sdk3, parse_configuration
from hsmctl.host.io.tls_files import EXAMINE, examine_pair, with_tls_faults
from hsmctl.host.rules.client_check import (
    CLI,
    CLI_FOLDER,
    ClientState,
    Component,
    ConfiguredCluster,
    TlsFault,
    TlsPair,
    library_beside,
)
from hsmctl.host.rules.probe import LOCAL, PORTS
from hsmctl.host.rules.sudo import sudo_fix
from hsmctl.host.rules.wheels import HostPython
from hsmctl.token.io.remote_agent import describe_python

_WHEEL_SECONDS = 300.0
"""The time allowed for sending 2 MB of Python wheels; Session Manager can be slow."""
_INSPECT_SCRIPT = (
    "sh",
    "-c",
    """IFS= read -r etc; IFS= read -r cli; IFS= read -r sudo; IFS= read -r library
echo "time $(date -u +%s)"
[ -e "$library" ] && echo "installed pkcs11"
for f in "$etc"/cloudhsm-*.cfg "$CLOUDHSM_CONFIG_FILENAME"; do
  [ -e "$f" ] && echo "file $(stat -L -c %a "$f") $(base64 -w0 < "$f" 2>/dev/null || echo -) $f"
done
if [ "$sudo" ]; then why=$(LC_ALL=C sudo -n true 2>&1) || echo "locked $why" | paste -s -d ' ' -
else [ -w "$etc" ] || echo "locked this user cannot write to $etc"; fi
for c in cli pkcs11 dyn openssl-provider jce; do
  v=$(dpkg-query -W -f '${Version}' cloudhsm-$c 2>/dev/null || rpm -q --qf '%{VERSION}' cloudhsm-$c 2>/dev/null) \\
    && echo "version $c $v" && installed="$installed $c" \\
    && ! dpkg-query -W -f '${Status}' cloudhsm-$c 2>/dev/null | grep -q config-files && echo "installed $c"
done
case "$installed" in *cli*) ;; *) v=$("$cli" --version 2>/dev/null) && echo "version cli ${v##* }" ;; esac
exit 0""",
)
"""Prints the lines `time SECONDS`, `file MODE BASE64 PATH`, `locked WHY`, `version COMPONENT VERSION` and `installed
COMPONENT`. `locked` appears if the login cannot change the configuration. dpkg also has a version of a removed
package."""
_LOCATE = (
    "sh",
    "-c",
    """IFS= read -r typed; IFS= read -r usual; IFS= read -r usual_etc
for cli in "$typed" "$usual" "$(command -v cloudhsm-cli)" ""; do [ -f "$cli" ] && [ -x "$cli" ] && break; done
real=$(readlink -f -- "$cli")
for etc in "${real%/*/*}/etc" "$usual_etc" ""; do [ -e "$etc/cloudhsm-cli.cfg" ] && break; done
printf 'cli %s\\netc %s\\n' "$cli" "$etc"
""",
)
"""Prints the lines `cli PATH` and `etc FOLDER`; what is not found is empty."""
_CONFIGURE = ("sh", "-c", 'set -f; umask 022; IFS= read -r tool && IFS= read -r words && exec "$tool" $words')
"""Reads the path of a configure tool and a line of options, and runs the tool without expanding wildcards."""
_PROTECT = ("sh", "-c", 'IFS= read -r path && chmod go-w -- "$path"')
_OPTIONS = frozenset(
    {"-a", "--client-cert-hsm-tls-file", "--client-key-hsm-tls-file", "--default-retry-mode"}
    | {"--cluster-id", "--region", "--hsm-ca-cert"}
)
_COMPONENTS = frozenset({"cli", "pkcs11", "dyn", "openssl-provider", "jce", "ksp"})
"""The components with a configure tool. Other files are for CLOUDHSM_CONFIG_FILENAME, which the tools ignore."""
_VALUE = re.compile(r"[A-Za-z0-9_./:@+][A-Za-z0-9_./:@+-]*")
_INSTALL = (
    "sh",
    "-c",
    'IFS= read -r path && cat > "$path.hsmctl" && chmod 644 "$path.hsmctl" && mv "$path.hsmctl" "$path"',
)
"""Reads a path, and atomically replaces that file with the rest of the input, readable by all."""
_FOLLOW_LINKS = (
    "sh",
    "-c",
    """while IFS= read -r path; do
  for hop in 1 2 3 4 5 6 7 8; do
    folder=$(readlink -f -- "$(dirname -- "$path")") && path=${folder%/}/${path##*/}
    printf '%s\\t' "$path"
    path=$(readlink -- "$path") || break
    case $path in /*) ;; *) path=$folder/$path ;; esac
  done
  echo
done""",
)
"""Reads paths, and prints a line for each: where it really is and where each link leads, each followed by a tab."""
_REWRITE = (
    "sh",
    "-c",
    """IFS= read -r path && path=$(readlink -f -- "$path") && new=$(mktemp "$path.XXXXXX") || exit
cp -p -- "$path" "$new" && cat > "$new" && tail -n 1 -- "$new" | grep -qx '}' && mv -- "$new" "$path" && exit
rm -f -- "$new"; exit 1""",
)
"""Replaces a JSON file atomically and keeps its owner and mode. Truncated input is rejected."""


class HostClients:
    """The CloudHSM client on the client hosts of a context.

    `host` is always the name of a client host, and `entry` holds its settings.
    """

    def __init__(self, hosts: HostConnections, entries: Sequence[ClientEntry], clock: Clock) -> None:
        self._clients = ContextClients(hosts, entries, clock)
        self._hosts = hosts
        self._pythons = {entry.name: entry.python for entry in entries}

    def names(self) -> tuple[str, ...]:
        """Return the names of the hosts, in the order of the context."""
        return self._clients.names()

    def inspect(self, host: str) -> ClientState:
        """Read the host's SDK components, their configurations and CA files, without contacting an HSM."""
        with self._clients.connect(host) as (_, files, entry):
            folder = entry.config_folder or CLI_FOLDER
            sudo = "sudo" if entry.sudo else ""
            cli = entry.cli or CLI
            run = files.run(_INSPECT_SCRIPT, f"{folder}\n{cli}\n{sudo}\n{library_beside(cli)}\n".encode())
            if run.status:
                fix = "check that the host has a POSIX sh and coreutils"
                raise Unreachable(host, printable(run.stderr.decode(errors="replace").strip()), fix)
            # Each line of `_INSPECT_SCRIPT` becomes its keyword and up to three fields; a path keeps its spaces.
            lines = [line.split(" ", 3) for line in run.stdout.decode(errors="replace").splitlines()]
            components = tuple(_components(lines, folder))
            if not components:
                check_no_sdk3(files, host, folder)
                raise Conflict(
                    f"no CloudHSM client on {host}",
                    f"no configuration in {folder}",
                    "install cloudhsm-cli there (hsmctl help client-hosts), or check config_folder of this client",
                )
            locked = _keyword_value(lines, "locked")
            ca_files = {path: _read_ca(files, path) for path in _ca_files(components)}
            state = ClientState(
                host=host,
                components=components,
                unconfigured=tuple(_unconfigured(lines, folder, components)),
                ca_files={path: pem or "" for path, pem in ca_files.items()},
                ca_links=follow_links(files, _ca_files(components)),
                time=_host_time(lines),
                locked=locked,
                unlock=sudo_fix(locked) if entry.sudo else allow_sudo(host),
                unreadable=frozenset(path for path, pem in ca_files.items() if pem is None),
            )
            pairs = {pair for cluster in _configured_clusters(components) for pair in cluster.tls_pairs}
            return with_tls_faults(files, state, pairs)

    def python(self, host: str, libraries: Sequence[str], wheels: Sequence[bytes] = ()) -> HostPython:
        """Describe the Python in which the host would run hsmctl's PKCS#11 agent for key operations.

        Raises NoPython if the host has no Python that is new enough.

        Args:
            libraries: The paths of the PKCS#11 libraries to look for.
            wheels: The contents of wheel files to unpack for that Python first.
        """
        if host == LOCAL:
            return _own_python(libraries)
        deadline = deadline_for_answer(silence=_WHEEL_SECONDS if wheels else SILENCE_SECONDS)
        with closing(self._hosts.remote(host, deadline)) as machine:
            answer = describe_python(machine, self._pythons.get(host, ""), libraries, wheels, deadline)
        return HostPython(**{**answer, "problem": printable(answer["problem"])})

    def locate(self, host: str, cli: str = "") -> tuple[str, str]:
        """Return the path of cloudhsm-cli and its configuration folder, each empty if not found.

        Args:
            cli: A path to try first.
        """
        with self._clients.connect(host) as (_, files, _):
            run = files.run(_LOCATE, f"{cli}\n{CLI}\n{CLI_FOLDER}\n".encode())
        paths = dict(line.partition(" ")[::2] for line in run.stdout.decode(errors="replace").splitlines())
        return paths.get("cli", ""), paths.get("etc", "")

    def read(self, host: str, path: str) -> str:
        """Read the certificates in a file that a configuration names. A key beside them stays on the host."""
        with self._clients.connect(host) as (_, files, _):
            return files.read_certificates(path)

    def configure(self, host: str, component: str, options: Sequence[str]) -> None:
        """Run the configure tool of a component with these options.

        Raises:
            UsageError: hsmctl does not pass on this option or value.
        """
        for word in options:
            if word not in _OPTIONS and not _VALUE.fullmatch(word):
                raise UsageError(
                    f"'{printable(word)}'", "hsmctl passes on only letters, digits and _./:@+-", "choose another path"
                )
        with self._clients.connect(host) as (_, files, entry):
            tool = PurePosixPath(entry.cli or CLI).parent / f"configure-{component}"
            run = files.run(_as_root(entry, _CONFIGURE), f"{tool}\n{' '.join(options)}\n".encode())
            if run.status:
                raise _command_error(entry, str(tool), run.stderr.decode(errors="replace"))

    def edit_addresses(
        self, host: str, path: str, cluster_id: str, addresses: Sequence[str], old_id: str | None = None
    ) -> None:
        """Replace the HSM addresses of one cluster in a configuration file, and keep everything else.

        Raises Conflict if the file is not a configuration, or has no entry for the cluster.

        Args:
            old_id: If the file lacks `cluster_id`, the entry with this id is converted to it.
        """
        with self._clients.connect(host) as (_, files, entry):
            text = files.read(path)
            configured_ids = [cluster.cluster_id for cluster in parse_configuration(path, text).clusters]
            entry_id = old_id if old_id and cluster_id not in configured_ids else cluster_id
            if entry_id not in configured_ids:
                raise Conflict(
                    f"{host}: {path}",
                    f"{entry_id} is not configured in it",
                    Command("client check", cluster=SAME_CLUSTER),
                )
            edited = _with_addresses(text, entry_id, cluster_id, addresses)
            run = files.run(_as_root(entry, _REWRITE), f"{path}\n{edited}\n".encode())
            if run.status:
                raise _command_error(entry, path, run.stderr.decode(errors="replace"))

    def check_key(self, host: str, path: str, certificate_path: str) -> None:
        """Check that a private key on the host is readable, has no passphrase and fits a certificate. It is not copied.

        Raises:
            Conflict: it is missing, encrypted or another. With an encrypted key the client waits forever
                (user guide, getting-started-setup-mtls).
        """
        with self._clients.connect(host) as (_, files, entry):
            fault = examine_pair(files, TlsPair(certificate_path, path), _as_root(entry, EXAMINE)).key
        if fault and fault is not TlsFault.UNCOMPARED:
            raise Conflict(
                f"{host}: {path}",
                f"it {fault.says('private key') or 'is missing, or this user cannot read it'}",
                "the client needs its certificate's key without a passphrase, with file mode 0600",
            )

    def restrict_write_access(self, host: str, path: str) -> None:
        """Allow only the owner to change a file."""
        with self._clients.connect(host) as (_, files, entry):
            run = files.run(_as_root(entry, _PROTECT), f"{path}\n".encode())
        if run.status:
            raise _command_error(entry, path, run.stderr.decode(errors="replace"))

    def install_ca(self, host: str, path: str, certificate: str) -> None:
        """Write a CA certificate, in PEM, to the path that the configurations name, readable by all users."""
        with self._clients.connect(host) as (_, files, entry):
            run = files.run(_as_root(entry, _INSTALL), f"{path}\n{certificate}".encode())
            if run.status:
                raise _command_error(entry, path, run.stderr.decode(errors="replace"))


def _own_python(libraries: Sequence[str]) -> HostPython:
    """Describe hsmctl's own Python, in which the agent runs on this machine without wheels."""
    return HostPython(
        path=sys.executable,
        version=platform.python_version(),
        has_library=any(Path(library).exists() for library in libraries),
    )


def _with_addresses(text: str, entry_id: str, cluster_id: str, addresses: Sequence[str]) -> str:
    """Give the entry `entry_id` this cluster id and these servers, which copy its first server's settings."""
    document = json_document(text)
    for entry in document["clusters"]:
        cluster = entry["cluster"]
        if cluster.get("cluster_id") == entry_id:
            cluster["cluster_id"] = cluster_id
            first_server = next(iter(cluster.get("servers", ())), {"port": PORTS[0]})
            cluster["servers"] = [{**first_server, "hostname": address, "enable": True} for address in addresses]
    return json.dumps(document, indent=2)


def _as_root(entry: ClientEntry, command: tuple[str, ...]) -> tuple[str, ...]:
    """Return the command, with sudo if the client needs it. A stock installation belongs to root (user guide)."""
    if entry.sudo:
        return ("sudo", "-n", "--", *command)
    return command


def _keyword_value(lines: Sequence[Sequence[str]], keyword: str) -> str:
    """Return the rest of the line with this keyword; empty if there is none."""
    for line in lines:
        if line[0] == keyword:
            return printable(" ".join(line[1:]).strip()) or "it failed without an error message"
    return ""


def _components(lines: Sequence[Sequence[str]], folder: str) -> Iterator[Component]:
    """Yield a component for every configuration file, with the version of its package if that is installed.

    `cloudhsm-pkcs11.cfg` gives the component `pkcs11`. A file outside the folder is named by its path if one inside has
    its name. `own_tool` says whether one of AWS's configure tools manages the file.

    Args:
        lines: The output of `_INSPECT_SCRIPT`, split into fields.
    """
    versions = {line[1]: line[2] for line in lines if line[0] == "version" and len(line) > 2}
    files = {PurePosixPath(line[3]): line for line in lines if line[0] == "file" and len(line) == 4}
    names: set[str] = set()
    for file, (_, mode, encoded, path) in files.items():
        if not re.fullmatch("[0-7]{1,4}", mode):
            continue
        name = file.stem.removeprefix("cloudhsm-")
        if name in names:
            name = path
        names.add(name)
        own_tool = name in _COMPONENTS and file.parent == PurePosixPath(folder)
        component = Component(
            name=name, path=path, version=versions.get(name, ""), mode=int(mode, 8), own_tool=own_tool
        )
        yield _with_configuration(component, encoded)


def _unconfigured(lines: Sequence[Sequence[str]], folder: str, components: Sequence[Component]) -> Iterator[Component]:
    """Yield a damaged component for each that is installed without a configuration file."""
    installed = {line[1] for line in lines if line[0] == "installed" and len(line) == 2}
    for name in sorted(installed - {component.name for component in components}):
        path = f"{folder}/cloudhsm-{name}.cfg"
        yield Component(name=name, path=path, problem=f"{name} is installed, but {path} is missing", is_damaged=True)


def _with_configuration(component: Component, encoded: str) -> Component:
    """Add the parsed base64 configuration to a component, or the reason why it cannot be read."""
    try:
        text = base64.b64decode(encoded, validate=True).decode(errors="replace")
        return replace(component, configuration=parse_configuration(component.path, text))
    except ValueError:
        return replace(component, problem="this user cannot read it")
    except Conflict as error:
        return replace(component, problem=error.why, is_damaged=True)


def _configured_clusters(components: Sequence[Component]) -> Iterator[ConfiguredCluster]:
    for component in components:
        if component.configuration:
            yield from component.configuration.clusters


def _ca_files(components: Sequence[Component]) -> list[str]:
    paths = [cluster.ca_file for cluster in _configured_clusters(components) if cluster.ca_file]
    return list(dict.fromkeys(paths))


def follow_links(files: HostFiles, paths: Sequence[str]) -> dict[str, tuple[str, ...]]:
    """Return `ClientState.ca_links` for these paths."""
    if len(paths) < 2:
        return {}
    run = files.run(_FOLLOW_LINKS, "".join(f"{path}\n" for path in paths).encode())
    lines = [line for line in run.stdout.decode(errors="replace").splitlines() if line.endswith("\t")]
    return {path: tuple(line.split("\t")[:-1]) for path, line in zip(paths, lines, strict=False)}


def _read_ca(files: HostFiles, path: str) -> str | None:
    """Return the content of a CA file; empty if there is none, and None if the login may not read it."""
    try:
        return files.read_ca(path)
    except Conflict:
        return ""
    except Denied:
        return None


def _host_time(lines: Sequence[Sequence[str]]) -> datetime:
    """Return the time in the line `time SECONDS`; 1970 if there is no such line."""
    seconds = next((int(line[1]) for line in lines if re.fullmatch("time [0-9]{1,11}", " ".join(line))), 0)
    return datetime.fromtimestamp(seconds, UTC)


def _command_error(entry: ClientEntry, what: str, stderr: str) -> HsmctlError:
    """Turn the standard error of a failed change into an error with a hint; `what` is the tool or file."""
    host = entry.name
    reason = " ".join(stderr.split())[:300] or "it failed without an error message"
    if stderr.startswith("sudo:"):
        return Denied(f"{host}: {what}", reason, sudo_fix(stderr))
    if "ermission denied" in stderr:
        fix = allow_sudo(host)
        if entry.sudo:
            fix = "root is refused too: check noexec, read-only mounts and SELinux there"
        return Denied(f"{host}: {what}", reason, fix)
    return Conflict(f"{host}: {what}", reason, "run it on that host to see more")
