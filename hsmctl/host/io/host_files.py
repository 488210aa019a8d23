"""Reads and writes files on a client host, and parses the Client SDK's configuration files.

`HostFiles` reads the SDK's configuration and holds the temporary files of one cloudhsm-cli session, such as token
files. Its command lines are constant. Paths and contents go through standard input, so that other users of the host
cannot see them.
"""

import json
from collections.abc import Mapping
from typing import Any

from hsmctl.aws.cluster import usual_address
from hsmctl.base.clock import Clock
from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.key_recognition import KEY_START_IN_HEX, KEY_WORDS
from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import answer_timeout
from hsmctl.base.typed_json import read_member
from hsmctl.host.client_host import ClientHost, CommandResult
from hsmctl.host.rules.client_check import ClientConfiguration, ConfiguredCluster, DamagedConfiguration, TlsPair

_READ = ("sh", "-c", 'IFS= read -r path && LC_ALL=C cat -- "$path"')
ONLY_CERTIFICATES = (
    "LC_ALL=C sed -n '/^[^-]\\{0,8\\}-----BEGIN [A-Z0-9 ]*CERTIFICATE-----[[:space:]]*$/,/-----/"
    "{s/KEY-----.*/KEY-----/;p;}'"
)
"""A filter that passes only certificates in PEM, because a file may also hold a key, in any format."""
_READ_CERTIFICATES = ("sh", "-c", f'IFS= read -r path && {ONLY_CERTIFICATES} -- "$path"')
_READ_CA = (
    "sh",
    "-c",
    f"""IFS= read -r path; export LC_ALL=C
start=$(od -An -v -tx1 -N32 -- "$path") || exit
if echo $start | grep -Eq '{KEY_START_IN_HEX}' || tr -d '\\000' <"$path" | grep -Eq '{KEY_WORDS}'
then printf '%s\\n' '-----BEGIN PRIVATE KEY-----' {"A" * 32} '-----END PRIVATE KEY-----'; fi
{ONLY_CERTIFICATES} -- "$path" | grep -a '' || [ -z "$start" ] || echo""",
)
"""Prints a blank key if the file has a key, then its certificates. Other content gives an empty line."""
_READ_WITH_CA = (
    "sh",
    "-c",
    f'''IFS= read -r path; IFS= read -r ca; {ONLY_CERTIFICATES} 2>/dev/null <"$ca" | tr -d '\\000'; printf '\\0'
LC_ALL=C cat -- "$path"''',
)
_WRITE = ("sh", "-c", 'umask 077; IFS= read -r path && cat > "$path"')
_MAKE_FOLDER = ("sh", "-c", "umask 077; mktemp -d")
_EXISTS = ("sh", "-c", 'IFS= read -r path && test -e "$path"')
_REMOVE = ("sh", "-c", 'IFS= read -r path && rm -rf -- "$path"')
_FULL_OR_READ_ONLY = "check that the login can write to /tmp there, or to its TMPDIR, and the free space"


class HostFiles:
    """Files on one host. A temporary folder is created when it is first needed and removed by `close`."""

    def __init__(self, host: ClientHost, clock: Clock) -> None:
        self._host = host
        self._clock = clock
        self._folder = ""
        self._file_count = 0

    def read(self, path: str) -> str:
        """Read a file.

        Raises:
            Conflict: there is no such file.
            Denied: this user cannot read it.
        """
        return self._output(_READ, path)

    def read_ca(self, path: str) -> str:
        """Read the certificates in a CA file, and a blank in the place of any key. Raises as `read` does."""
        return self._output(_READ_CA, path)

    def read_certificates(self, path: str) -> str:
        """Read only the certificates in a PEM file, which may also hold their key. Raises as `read` does."""
        return self._output(_READ_CERTIFICATES, path)

    def read_with_ca(self, path: str, ca_path: str) -> tuple[str, str]:
        """Read a text file, and in the same round trip a CA file, which is empty if it cannot be read."""
        ca, _, text = self._output(_READ_WITH_CA, path, ca_path).partition("\0")
        return text, ca

    def _output(self, command: tuple[str, ...], path: str, *other_paths: str) -> str:
        run = self.run(command, "".join(f"{line}\n" for line in (path, *other_paths)).encode())
        if run.status:
            raise _read_error(self._host.name, path, run.stderr.decode(errors="replace"))
        return run.stdout.decode(errors="replace")

    def put(self, content: str | bytes) -> str:
        """Write a new temporary file, readable only by this user, and return its path."""
        path = self.new_temporary_path()
        self.write(path, content)
        return path

    def write(self, path: str, content: str | bytes) -> None:
        """Write a file.

        Raises:
            Unreachable: it cannot be written.
        """
        data = content.encode() if isinstance(content, str) else content
        run = self.run(_WRITE, f"{path}\n".encode() + data)
        if run.status:
            raise Unreachable(f"{self._host.name}: {path}", _stderr_text(run), _FULL_OR_READ_ONLY)

    def new_temporary_path(self) -> str:
        """Return an unused path in the temporary folder; the file itself is not created."""
        if not self._folder:
            run = self.run(_MAKE_FOLDER, b"")
            if run.status:
                raise Unreachable(f"no temporary folder on {self._host.name}", _stderr_text(run), _FULL_OR_READ_ONLY)
            self._folder = run.stdout.decode().strip()
        self._file_count += 1
        return f"{self._folder}/{self._file_count}"

    def run(self, command: tuple[str, ...], stdin: bytes) -> CommandResult:
        """Run a constant command."""
        return self._host.run(command, stdin, self._clock.monotonic() + answer_timeout())

    def close(self) -> None:
        """Remove the temporary folder. If the host does not answer, the folder stays, readable only by this user."""
        if self._folder:
            folder = self._folder
            self._folder = ""
            try:
                self.run(_REMOVE, f"{folder}\n".encode())
            except Unreachable:
                return


def check_no_sdk3(files: HostFiles, host: str, folder: str) -> None:
    """Raise Conflict if a folder that lacks the configuration of Client SDK 5 has that of SDK 3."""
    path = f"{folder}/cloudhsm_client.cfg"
    if files.run(_EXISTS, f"{path}\n".encode()).status == 0:
        why = "hsmctl needs cloudhsm-cli of SDK 5, and SDK 3 cannot connect to hsm2m.medium"
        fix = "install and configure cloudhsm-cli there, or use another host: hsmctl help client-hosts"
        raise Conflict(f"{host} cannot be used", f"it has Client SDK 3 ({path}); {why}", fix)


def parse_configuration(path: str, text: str) -> ClientConfiguration:
    """Parse the configuration file of an SDK component, ignoring unknown members.

    Raises DamagedConfiguration, which names `path`, if it is not JSON as the configure tool writes it.
    """
    try:
        raw = json_document(text)
        entries = read_member(raw, "clusters", list[dict[str, object]])
        clusters = tuple(_parse_cluster(read_member(entry, "cluster", dict[str, object])) for entry in entries)
    except ValueError as error:
        raise DamagedConfiguration.in_file(path, f"not a valid configuration file: {error}") from error
    modes = [_retry_mode(raw), *(_retry_mode(entry["cluster"]) for entry in raw["clusters"])]
    return ClientConfiguration(clusters=clusters, retry_mode=next(filter(None, modes), ""))


def without_availability_check(path: str, text: str) -> str:
    """Return the text of a configuration with the key availability check off; raises as `parse_configuration` does."""
    parse_configuration(path, text)
    document = json_document(text)
    for entry in document["clusters"]:
        entry["cluster"].setdefault("options", {})["disable_key_availability_check"] = True
    return json.dumps(document)


def without_ca_file(path: str, text: str) -> str:
    """Return a configuration's text, changed to name a missing CA file; raises as `parse_configuration` does."""
    parse_configuration(path, text)
    document = json_document(text)
    for entry in document["clusters"]:
        entry["cluster"]["hsm_ca_file"] = "/nonexistent/customerCA.crt"
    return json.dumps(document)


def _parse_cluster(raw: Mapping[str, Any]) -> ConfiguredCluster:
    members = {"servers": [], "options": {}, **raw}
    servers = [
        server for server in read_member(members, "servers", list[dict[str, object]]) if server.get("enable", True)
    ]
    options = read_member(members, "options", dict[str, object])
    return ConfiguredCluster(
        cluster_id=str(raw.get("cluster_id", "")),
        addresses=tuple(usual_address(str(read_member(server, "hostname", object))) for server in servers),
        ports=tuple(dict.fromkeys(printable(str(server["port"])) for server in servers if "port" in server)),
        ca_file=str(raw.get("hsm_ca_file", "")),
        availability_check=not options.get("disable_key_availability_check", False),
        certificate_storage=_stores_certificates(options),
        client_certificate=str(raw.get("client_cert_hsm_tls_path", "")),
        client_key=str(raw.get("client_key_hsm_tls_path", "")),
        older_pair=TlsPair(str(raw.get("client_cert_path") or ""), str(raw.get("client_key_path") or "")),
    )


def _stores_certificates(options: Mapping[str, object]) -> bool:
    """Read the member that --enable-certificate-storage sets. UNCONFIRMED: its exact name."""
    members = (name for name in options if "cert" in name and "stor" in name)
    return any(bool(options[name]) != name.startswith("disable") for name in members)


def _retry_mode(raw: Mapping[str, Any]) -> str:
    """Return the retry mode. Its position in the file is not documented (UNCONFIRMED), so only text is accepted."""
    mode = raw.get("retry_mode", "")
    return mode if isinstance(mode, str) else ""


def _stderr_text(run: CommandResult) -> str:
    return printable(run.stderr.decode(errors="replace").strip())


def _read_error(host: str, path: str, stderr: str) -> HsmctlError:
    if "ermission denied" in stderr:
        return Denied(f"{host}: {path}", "this user cannot read it", "log in as a user who can use the CloudHSM client")
    why = stderr.strip() or "it cannot be read"
    if "o such file" in stderr:
        why = "no such file"
    return Conflict(f"{host}: {path}", why, "install the CloudHSM client, or check the path and config_folder")
