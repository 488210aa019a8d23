"""The spare host, through plain ssh: its configuration before and after the run, and an application's view."""

import base64
import json
import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from acceptance_run.errors import ConnectionLost, StepFailed
from acceptance_run.programs import Ended, Programs
from acceptance_run.record import Record
from hsmctl.base.private_files import write_private

_UNCONFIGURED = "%%HSM_IP_ADDRESS%%"
_ARCHIVE = "host-before.tar"
_PACKAGES = '"$HOME/.local/share/hsmctl"'
_SSH_OPTIONS = (
    "BatchMode=yes",
    "ConnectTimeout=60",
    "ServerAliveInterval=20",
    "RemoteCommand=none",
    "ControlMaster=no",
    "ForwardAgent=no",
)
_SSH_FAILED = 255
_OWN_CA = "acceptanceCA.crt"
_NO_TERMINAL = re.compile(r"terminal|tty|ioctl|no such device|os error|read.{0,20}password", re.IGNORECASE)
"""What a prompt may say that reads only from a terminal."""
_BEGIN = b"acceptance-begins\n"
"""Separates a script's output from what the login shell prints."""


class SpareHost:
    """Its methods raise StepFailed if the host does not answer, or a script fails."""

    def __init__(self, record: Record, programs: Programs) -> None:
        self._record = record
        self._site = record.site
        self._programs = programs
        self._folder = shlex.quote(record.site.config_folder)
        self._sudo = f"$([ -w {self._folder} ] || echo sudo -n)"
        config = ("-F", record.site.ssh_config) if record.site.ssh_config else ()
        self._ssh = ("ssh", "-T", *(f"-o{option}" for option in _SSH_OPTIONS), *config)

    def address(self) -> str:
        """Return what ssh would connect to, without connecting."""
        lines = self._programs.run((*self._ssh, "-G", "--", self._site.host)).out.splitlines()
        return next((line.split()[1] for line in lines if line.startswith("hostname ")), "")

    def require_answer(self) -> None:
        self._require("true")

    def needs_sudo(self) -> bool:
        return bool(self._require(f"echo {self._sudo}").out.strip())

    def missing(self) -> list[str]:
        """Return what the run needs, and the host lacks."""
        sdk = shlex.quote(self._site.sdk)
        tests = {
            "cloudhsm-cli": f"[ -x {sdk}/bin/cloudhsm-cli ]",
            "the PKCS#11 library": f"[ -e {sdk}/lib/libcloudhsm_pkcs11.so ]",
            "tar": "command -v tar >/dev/null",
            "sudo without a password": f"{self._sudo} true",
        }
        script = "\n".join(f"{test} || echo {shlex.quote(name)}" for name, test in tests.items())
        return self._require(script).out.splitlines()

    def served_clusters(self, *, strict: bool = True) -> list[dict[str, Any]]:
        """Return the entries of the host's configuration that name a cluster or an HSM."""
        return [
            entry
            for entry in self._entries(strict=strict)
            if entry.get("cluster_id")
            or any(server.get("hostname") != _UNCONFIGURED for server in entry.get("servers", ()))
        ]

    def cli(self, line: str, pin: str = "") -> dict[str, Any]:
        """Run one command of cloudhsm-cli, and return its JSON. `pin` is a crypto user's `NAME:PASSWORD`."""
        login = _login("crypto-user", pin) if pin else ""
        return _require_answer(line, self._run(f"{login}{shlex.quote(self._site.cli)} {line}"))

    def set_password(self, line: str, password: str, admin_password: str = "") -> dict[str, Any]:
        """Run a command of cloudhsm-cli that asks for a new password, and return its JSON.

        AWS does not say whether the prompt reads standard input. Only if it does not, the password becomes an argument
        on the host, as in AWS's own scripts. A refused login is not tried again.
        """
        login = _login("admin", f"admin:{admin_password}") if admin_password else ""
        command = f"{shlex.quote(self._site.cli)} {line}"
        word = shlex.quote(password)
        ended = self._run(f"{login}printf '%s\\n' {word} {word} | {command}")
        answer = _find_answer(ended)
        has_failed = answer is None or answer["error_code"]
        if has_failed and ended.code != _SSH_FAILED and _NO_TERMINAL.search(ended.out + ended.errors):
            ended = self._run(f"{login}{command} --password {word}")
        return _require_answer(line, ended)

    def connect_to(self, addresses: Sequence[str], ca: str) -> None:
        """Configure cloudhsm-cli and the library for these HSMs. The CA gets a file that no other cluster uses."""
        path = f"{self._folder}/{_OWN_CA}"
        lines = [
            "set -e",
            f"printf %s {shlex.quote(ca)} | {self._sudo} tee {path} >/dev/null",
            f"{self._sudo} chmod 644 {path}",
        ]
        for component in ("cli", "pkcs11"):
            tool = f"{self._sudo} {shlex.quote(self._site.sdk)}/bin/configure-{component}"
            lines.append(f"{tool} -a {shlex.join(addresses)} --hsm-ca-cert {path}")
        self._require("\n".join(lines))

    def configure_cli(self, options: str) -> None:
        self._require(f"{self._sudo} {shlex.quote(self._site.sdk)}/bin/configure-cli {options}")

    def save_configuration(self) -> None:
        """Copy the files that hsmctl may change into the run's folder, and note them in the record."""
        files = self._files(_ca_paths(self._entries()))
        archive = self._require(f"{self._sudo} tar -cPf - -- {shlex.join(files)}", is_binary=True)
        write_private(self._record.folder / _ARCHIVE, archive.data)
        self._record.host_files = files
        self._record.host_had_packages = self._run(f"[ -e {_PACKAGES} ]").code != 1

    def names_other_cluster(self) -> bool:
        cluster_ids = {entry.get("cluster_id") for entry in self.served_clusters(strict=False)}
        return not cluster_ids.issubset({None, "", *self._record.clusters})

    def serves_others(self, own_ca: str) -> bool:
        """Return whether somebody has given the host to a cluster with another CA since the run began."""
        certificates = (self._read(path) for path in _ca_paths(self.served_clusters(strict=False)))
        return any(certificate and not _has_ca(certificate, own_ca) for certificate in certificates)

    def restore_configuration(self, own_ca: str) -> None:
        """Put the saved files back, remove what the run has added, and read the result.

        Of the new files, only those with the run's CA are its own. Others come from a package or a colleague.
        """
        record = self._record
        paths = {*record.host_files, *_ca_paths(self._entries(strict=False))}
        new_paths = self._files(paths).keys() - record.host_files.keys()
        added = sorted(path for path in new_paths if _has_ca(self._read(path), own_ca))
        archive = (record.folder / _ARCHIVE).read_bytes()
        lines = [f"base64 -d <<'END' | {self._sudo} tar -xpPf -\n{base64.encodebytes(archive).decode()}END"]
        lines += [f"{self._sudo} rm -f -- {shlex.quote(path)}" for path in added]
        lines += [f'rm -f -- "$HOME"/.hsmctl-drill-{cluster_id}.cfg' for cluster_id in record.clusters]
        if not record.host_had_packages:
            lines.append(f"rm -rf -- {_PACKAGES}")
        self._require("\n".join(("set -e", *lines)))
        files = self._files(paths)
        if {path: files[path] for path in files.keys() & {*record.host_files, *added}} != record.host_files:
            raise StepFailed("the host's files differ from those before the run")

    def _read(self, path: str) -> str:
        """Return a file's text; empty if there is no such file."""
        return self._require(f"{self._sudo} cat -- {shlex.quote(path)} 2>/dev/null || true").out

    def _entries(self, *, strict: bool = True) -> Iterator[dict[str, Any]]:
        """Yield the entry of each cluster in each configuration file; without `strict`, skip a damaged file."""
        script = f'for file in {self._folder}/*.cfg; do {self._sudo} cat "$file" || exit; printf "\\0"; done'
        for text in self._require(script).out.split("\0")[:-1]:
            try:
                yield from [dict(entry["cluster"]) for entry in json.loads(text)["clusters"]]
            except (ValueError, LookupError, TypeError) as error:
                if strict:
                    raise StepFailed("a configuration file of the host has an unknown format") from error

    def _files(self, paths: Iterable[str]) -> dict[str, str]:
        """Describe the configuration files, CA files and these paths, and what links among them lead to."""
        script = f"""for name in {self._folder}/*.cfg {self._folder}/*.crt {shlex.join(sorted(paths))}; do
  for file in "$name" "$(readlink -f -- "$name")"; do
    [ -e "$file" ] || continue
    printf '%s\\t%s %s\\n' "$file" "$(stat -c '%F %a %u:%g' -- "$file")" "$({self._sudo} cat -- "$file" | cksum)"
  done
done"""
        rows = (line.partition("\t") for line in self._require(script).out.splitlines())
        return {path: description for path, _, description in rows}

    def _require(self, script: str, *, is_binary: bool = False) -> Ended:
        ended = self._run(script, is_binary=is_binary)
        if ended.code:
            raise _failure(f"ssh or a script on the host exited with {ended.code}", ended, ended.errors)
        return ended

    def _run(self, script: str, *, is_binary: bool = False) -> Ended:
        """Run a script. It travels on standard input, so that no password is in an argument or in the log."""
        stdin = b"echo " + _BEGIN + f"{{\n{script}\n}} </dev/null\n".encode()
        ended = self._programs.run((*self._ssh, "--", self._site.host, "sh"), stdin=stdin, is_binary=is_binary)
        return Ended(ended.code, ended.data.partition(_BEGIN)[2], ended.errors)


def _failure(says: str, ended: Ended, output: str) -> StepFailed:
    kind = ConnectionLost if ended.code == _SSH_FAILED else StepFailed
    return kind(says, output)


def _login(role: str, pin: str) -> str:
    return f"export CLOUDHSM_ROLE={role} CLOUDHSM_PIN={shlex.quote(pin)}\n"


def _find_answer(ended: Ended) -> dict[str, Any] | None:
    """Return the JSON that cloudhsm-cli has printed. Log lines and prompts may come first."""
    text = ended.out
    for start in (index for index, letter in enumerate(text) if letter == "{"):
        try:
            answer, _ = json.JSONDecoder().raw_decode(text, start)
        except ValueError:
            continue
        if "error_code" in answer:
            return dict(answer)
    return None


def _require_answer(line: str, ended: Ended) -> dict[str, Any]:
    answer = _find_answer(ended)
    if answer is None:
        raise _failure(f"cloudhsm-cli {line.partition(' -')[0]} printed no JSON", ended, ended.out + ended.errors)
    return answer


def _has_ca(text: str, ca: str) -> bool:
    return "".join(ca.split()) in "".join(text.split())


def _ca_paths(entries: Iterable[dict[str, Any]]) -> set[str]:
    return {entry["hsm_ca_file"] for entry in entries if entry.get("hsm_ca_file")}
