"""Inspects the software and services of a Linux client host, and runs commands there, through its shell.

The `integration` commands open a `ServiceHost` with `ServiceHosts.open`, to set up or check a server that uses keys on
an HSM. The constants at the top are shell scripts. Most print lines of the form `name value`, which
`ServiceHost._query` groups by name.
"""

import base64
import ipaddress
import re
import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

from hsmctl.base.errors import Denied
from hsmctl.base.settings.hints import allow_sudo
from hsmctl.base.shell_lines import posix_line
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import CLI
from hsmctl.integration.io.shell import COMMAND_SECONDS, HostShell
from hsmctl.integration.io.shell_files import ServiceFiles
from hsmctl.integration.rules.host import (
    FILES_READ_ONLY_AT_START,
    HostSoftware,
    ServiceProcess,
    ServiceState,
    layout_of,
)
from hsmctl.integration.rules.host_commands import HostCommand
from hsmctl.integration.rules.integration import SERVERS, HsmLibrary, Integration
from hsmctl.integration.rules.listeners import normalize_address
from hsmctl.integration.rules.web_servers import concrete_server_name

if TYPE_CHECKING:
    from hsmctl.host.io.context_clients import ContextClients

_SOFTWARE_SCRIPT = r"""set +e; exec 2>/dev/null
folder() { openssl version "$1" | cut -d'"' -f2; }
[ -d /run/systemd/system ] && echo systemd yes
echo "openssl $(openssl version | cut -d' ' -f2)"
file=$(folder -d)/openssl.cnf
[ -f "$file" ] && echo "openssl_file $file"
# The file can include others, so OpenSSL itself is asked for the value.
printf '.include %s\n[default]\nasn1 = UTF8:$openssl_conf\n' "$file" | openssl asn1parse -genconf /dev/stdin |
  sed -n 's/.*:/openssl_section /p'
haproxy -v | sed -n '1s/.*version \(\S*\).*/haproxy \1/p'
java=$(readlink -f "$(command -v keytool)")
sed -n 's/^security\.provider\.\([0-9]*\) *=.*/provider \1/p' "${java%/bin/keytool}/conf/security/java.security"
ls "$sdk"/java/cloudhsm-*.jar >/dev/null && "${java%keytool}java" --list-modules | sed -n 's/^jdk\.compiler@/javac /p'
for path in "$sdk"/lib/*.so "$sdk"/java/cloudhsm-*.jar "$(folder -e)/pkcs11.so" "$(folder -m)/pkcs11.so" \
    /usr/local/lib/softhsm/libsofthsm2.so /usr/lib*/pkcs11/libsofthsm2.so /usr/lib*/softhsm/libsofthsm2.so; do
  [ -f "$path" ] && echo "file $path"
done
[ "$(getenforce)" = Enforcing ] && getsebool -a | sed -n 's/^\(\w*connect\w*\) --> off/selinux_off \1/p'
true"""
"""Prints what is installed; `$sdk` is the folder of the CloudHSM client. There is a line `provider` for each security
provider of Java, `file` for each HSM library, and `selinux_off` for each SELinux boolean about connections that is off.
The other lines give a version or a setting."""
_SERVICE_SCRIPT = r"""set +e; exec 2>/dev/null
if [ -d /run/systemd/system ]; then
  [ "$(systemctl show --value -p LoadState "$unit")" = loaded ] && echo known yes
  [ "$(systemctl is-enabled "$unit")" = enabled ] && echo enabled yes
  main=$(systemctl show --value -p MainPID "$unit")
else
  [ -n "$pid_file" ] && [ -x "/etc/init.d/$unit" ] && echo known yes
  main=$(head -n 1 "$pid_file")
fi
[ -e "$module" ] && module=$(readlink -f "$module")
[ "${main:-0}" -gt 0 ] && for status in $(grep -lE "^P?Pid:\s$main$" /proc/[0-9]*/status); do
  grep -q '^State:\sZ' "$status" && continue
  grep -qF "$module" "${status%status}maps"
  echo "process $? $(sed -n 's/^Threads:\s//p' "$status")"
done
ticks=$(sed 's/.*) //' "/proc/${main:-0}/stat" | cut -d' ' -f20)
[ -n "$ticks" ] && for changed in $(stat -c %Y $start_files); do
  # Both parts of the start time are rounded down to seconds.
  [ "$changed" -gt $(($(sed -n 's/^btime //p' /proc/stat) + ticks / 100 + 2)) ] && echo outdated yes
done
[ -n "$home" ] && { grep -RIh --exclude-dir='*-available' --include='*.conf' --include='*.cfg' '' "$home"
  tr '\n' ' ' < "$home/server.xml" | sed 's/-->/\n/g' | sed 's/<!--.*//'; } |
  sed "s/#.*//; s/\bauto;/$(nproc)/" |
  grep -oiE '\b(worker_processes|ServerLimit|MaxRequestWorkers|ThreadsPerChild|nbthread|maxThreads)(\s+|=")[0-9]+' |
  sed 's/^/limit /'
true"""
"""Prints the state of the service `$unit`: `known` if it exists, and `enabled` if it starts at boot. The main process
and each child get a line `process STATUS THREADS`. STATUS is that of grep: 0 if the process has loaded `$module`, 1 if
it has not, and 2 if that cannot be read. Each setting for workers or threads in the configuration folder `$home` gets a
line `limit`, with its name and value. `outdated` says that one of `$start_files` is newer than the main process."""
_SOCKETS_SCRIPT = r"""cat /proc/net/tcp /proc/net/tcp6 2>/dev/null |
  sed -n 's/^ *[0-9]*: \([0-9A-F:]*\) [0-9A-F:]* 0A .*/socket \1/p'"""
"""Prints `socket ADDRESS:PORT`, in hex, for each TCP socket in the state 0A, which is LISTEN."""
_INACCESSIBLE_SCRIPT = """for path; do [ -r "$path" ] || echo "closed $path"; done
[ -z "$0" ] || find "$0" ! \\( -readable -writable \\) -printf 'closed %p\\n' -prune 2>/dev/null || echo "closed $0"
"""
"""Prints `closed PATH` for each argument that cannot be read. `$0` is a folder or empty; everything in that folder must
be writable too."""
_HANDSHAKES_SCRIPT = """shake() {
  said=$(timeout 10 openssl s_client -connect "$to" -servername "$name" "$@" 2>&1) ||
    case $said in *"alert certificate required"* | *"Client Certificate Types"*) ;; *) return 1 ;; esac
  echo "$said"
}
shake || {
  echo "$said" | sed -n 's/.*:error:[^:]*:[^:]*:[^:]*:\\([^:]*\\).*/\\1/p' | grep -m1 . ||
    echo 'the server closed the connection or timed out; it may expect the PROXY protocol or a client certificate'
  exit 1
} >&2
for cipher; do shake -tls1_2 -cipher "$cipher" || true; done"""
"""Makes a default TLS handshake with `$to`, and fails with the reason if that does not work. It then tries a TLS 1.2
handshake for each argument, a list of cipher suites, and ignores their failures. A server that asks for a client
certificate has signed before it refuses, so that is no failure."""
_KEY_FILES_SCRIPT = """set +e; exec 2>/dev/null
find -L "$@" -type f -size -256k -exec grep -lE -e '-BEGIN (RSA |EC )?PRIVATE KEY-' {} + | while IFS= read -r path; do
  public=$(openssl pkey -in "$path" -passin pass: -check -pubout) || continue
  case $public in "Key is valid"*) echo "key $(echo "$public" | sed 1d | base64 -w0) $path" ;; esac
done
true"""
"""Prints the public key and path of each private key file. A reference PEM file, which only points to a key on the HSM,
has the public key too, but fails `openssl pkey -check`."""
_LOOPBACK_FOR_WILDCARD = {"": "127.0.0.1", "0.0.0.0": "127.0.0.1", "[::]": "[::1]"}  # noqa: S104 - nothing listens here


@dataclass(frozen=True, slots=True)
class ServiceHost:
    """A connected client host on which a service uses, or is to use, keys on an HSM."""

    shell: HostShell
    sdk: str
    """The folder of the CloudHSM client."""

    @property
    def files(self) -> ServiceFiles:
        """Access to the host's files."""
        return ServiceFiles(self.shell)

    def check_root(self) -> None:
        """Raise Denied unless commands run as root."""
        if self._query("id", 'echo "uid $(id -u)"')["uid"] != ["0"]:
            hint = "run a lab as root; or " + allow_sudo(self.shell.host.name)
            if self.shell.sudo:
                hint = "let sudo run this login's commands as root: see sudoers on the host"
            raise Denied(f"not root on {self.shell.host.name}", "service files are owned by root", hint)

    def sockets(self) -> Sequence[tuple[str, int]]:
        """Return the addresses and TCP ports on which the host is listening."""
        return [_parse_socket(entry) for entry in self._query("listing open ports", _SOCKETS_SCRIPT)["socket"]]

    def software(self) -> HostSoftware:
        """Detect systemd, OpenSSL, HAProxy, Java, the HSM libraries and the SELinux settings of the host."""
        facts = self._query("looking for software", _SOFTWARE_SCRIPT, sdk=self.sdk)
        return HostSoftware(
            systemd="systemd" in facts,
            sdk=self.sdk,
            openssl="".join(facts["openssl"]),
            openssl_file="".join(facts["openssl_file"]),
            openssl_section="".join(facts["openssl_section"][-1:]),
            haproxy="".join(facts["haproxy"]),
            java_providers=len(set(facts["provider"])),
            java_compiler="".join(facts["javac"]),
            files=tuple(facts["file"]),
            selinux_off=tuple(facts["selinux_off"]),
        )

    def service(self, integration: Integration) -> ServiceState:
        """Read the state, processes and worker limits of the integration's service; empty if it has no service.

        Worker limits are read only for web servers and proxies.
        """
        if not integration.unit:
            return ServiceState()
        facts = self._query(
            "looking for the service",
            _SERVICE_SCRIPT,
            unit=integration.unit,
            start_files=" ".join(map(integration.path, FILES_READ_ONLY_AT_START)),
            pid_file=layout_of(integration).pid_file,
            module="cloudhsm" if integration.library is HsmLibrary.CLOUDHSM_JCE else integration.module,
            home=integration.home if integration.product in SERVERS else "",
        )
        running = re.findall(r"([012]) ([0-9]+)", "\n".join(facts["process"]))
        limits = re.findall(r"([a-z_]+)\W+([0-9]{1,9})", " ".join(facts["limit"]).lower())
        return ServiceState(
            known="known" in facts,
            enabled="enabled" in facts,
            outdated="outdated" in facts,
            processes=tuple(
                ServiceProcess(int(threads), {"0": True, "1": False}.get(grep_status))
                for grep_status, threads in running
            ),
            # Sorting makes the highest value win if a setting occurs several times.
            limits=dict(sorted((name, int(value)) for name, value in limits)),
        )

    def run(self, command: HostCommand) -> None:
        """Run a command as its user, with a time limit. If it fails, the error has the start of its output.

        The output goes to a temporary file, because a daemon that the command starts could keep a pipe open. The script
        opens that file for writing as descriptor 3 and for reading as 4, and unlinks it at once, so that nothing stays
        behind. The command gets it only as standard output and standard error.
        """
        words = _command_as_user(command.user, *command.words)
        self.shell.run(
            command.says,
            'said=$(mktemp); exec 3>"$said" 4<"$said"; rm "$said"',
            posix_line(t"timeout -v -k 5 {COMMAND_SECONDS} {words} >&3 2>&3 3>&- 4<&- ||"),
            "{ head -c 65536 <&4 >&2; exit 1; }",
        )

    def inaccessible_paths(self, user: str, files: Sequence[str], folder: str = "") -> Sequence[str]:
        """Return the files that the user cannot read, and the paths in `folder` that the user cannot read and write."""
        return self._query(
            f"running as {user}", shlex.join(_command_as_user(user, "sh", "-c", _INACCESSIBLE_SCRIPT, folder, *files))
        )["closed"]

    def handshakes(self, integration: Integration) -> str:
        """Connect to the server with TLS from its own host, and return the output, with the certificates as PEM.

        With several keys, TLS 1.2 handshakes for RSA and ECDSA follow, so that each key is used. Raises Conflict if the
        first handshake, with default settings, fails.
        """
        endpoint = f"{_LOOPBACK_FOR_WILDCARD.get(integration.address, integration.address)}:{integration.port}"
        ciphers = ("ECDHE+aRSA", "ECDHE+aECDSA") if integration.keys[1:] else ()
        assignments = posix_line(t"to={endpoint}; name={concrete_server_name(integration)}; set -- {ciphers}")
        return self.shell.run(f"the TLS handshake with {endpoint}", assignments, _HANDSHAKES_SCRIPT)

    def key_files(self, folders: Sequence[str]) -> Mapping[str, str]:
        """Find the unencrypted private key files in the folders, and return their public keys as PEM, by path.

        No private key leaves the host.
        """
        script = posix_line(t"openssl version >/dev/null; set -- {folders}\n") + _KEY_FILES_SCRIPT
        entries = (line.partition(" ") for line in self._query("looking for key files", script)["key"])
        return {path: base64.b64decode(encoded_key).decode() for encoded_key, _, path in entries}

    def _query(self, what: str, script: str, **variables: str) -> Mapping[str, list[str]]:
        """Run a script, and return the rest of each output line, grouped by the line's first word.

        Args:
            what: What the script does, for the error message.
        """
        facts = defaultdict(list)
        output = self.shell.run(what, *(posix_line(t"{name}={value}") for name, value in variables.items()), script)
        for word, _, rest in (line.partition(" ") for line in output.splitlines()):
            facts[word].append(rest)
        return facts


class ServiceHosts(Service):
    """Opens connections to the client hosts of the context."""

    def names(self) -> tuple[str, ...]:
        """Return the names of the client hosts, in the order of the context."""
        return self._clients.names()

    @contextmanager
    def open(self, name: str) -> Iterator[ServiceHost]:
        """Connect to the named host; raises the errors of `ContextClients.connected`."""
        with self._clients.connect(name) as (host, _, entry):
            yield ServiceHost(HostShell(host, entry.sudo), str(PurePosixPath(entry.cli or CLI).parent.parent))

    @cached_property
    def _clients(self) -> ContextClients:
        from hsmctl.host.io.context_clients import ContextClients

        return ContextClients(self.connection.hosts, self.context.clients, self.clock)


def _parse_socket(text: str) -> tuple[str, int]:
    """Parse an address and port from /proc/net/tcp, where the address is hex in little-endian 32-bit words."""
    address, _, port = text.partition(":")
    packed = b"".join(bytes.fromhex(word)[::-1] for word in re.findall(".{8}", address))
    return normalize_address(str(ipaddress.ip_address(packed))), int(port, 16)


def _command_as_user(user: str, *words: str) -> tuple[str, ...]:
    if user == "root":
        return words
    return ("runuser", "-u", user, "--", *words)
