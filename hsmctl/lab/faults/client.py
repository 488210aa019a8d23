"""Faults of the client host: outdated HSM addresses, the certificate of another CA, or a stricter cloudhsm-cli.

Clearing restores the previous file, unless the client was configured again in the meantime.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from hsmctl.base.errors import Conflict
from hsmctl.lab.client.configuration_file import (
    COMPONENTS,
    NO_DISCOVERY,
    UNCONFIGURED,
    Installation,
    read,
    server_entries,
)
from hsmctl.lab.faults.fault import ActiveFaults, Fault
from hsmctl.lab.folder import write_private
from hsmctl.lab.hsm.hash_strength import STRICT_HASH_FILE

_NOBODY = 254
"""The last host number of a subnet, which no HSM gets."""
Files = Mapping[str, tuple[str, str]]
"""Contents of files before and after the fault, by path."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientFaults:
    """Handler of the family CLIENT."""

    installation: Installation
    active: ActiveFaults
    address: Callable[[str], str]
    """The address of an HSM."""

    def prepare(self, fault: Fault) -> Fault:
        """Determine the changes of the client's files."""
        if fault.name == "client-stale":
            files = self._outdated_files(fault.hsm)
        elif fault.name == "client-ca":
            files = self._other_ca()
        elif fault.name == "client-strict-hash":
            files = self._strict_hashes()
        else:
            files = self._strict_listing()
        if all(before == after for before, after in files.values()):
            raise Conflict(f"cannot inject {fault.name}", "it would change nothing", "choose another fault")
        return replace(fault, detail={"files": files})

    def apply(self, fault: Fault) -> None:
        """Write or restore the files, except those changed by others in the meantime."""
        inside = any(each.fault_id == fault.fault_id for each in self.active.all())
        for name, (before, after) in fault.detail["files"].items():
            path = self.installation.root / name
            have, want = (before, after) if inside else (after, before)
            if path.read_text() == have:
                mode = path.stat().st_mode & 0o777
                write_private(path, want.encode())
                path.chmod(mode)

    def _outdated_files(self, hsm: str | None) -> Files:
        """Return configurations without this HSM; if None, with only the first HSM and one that does not exist."""
        files = {}
        for component in COMPONENTS:
            path = self.installation.configuration(component)
            document = read(path)
            before = path.read_text()
            entry = document["clusters"][0]["cluster"]
            known = [each["hostname"] for each in entry["servers"]]
            if known == [UNCONFIGURED]:
                raise Conflict("the client is not configured", "it has no HSM addresses yet", "hsmctl lab up")
            gone = f"{known[0].rpartition('.')[0]}.{_NOBODY}"
            left = [each for each in known if each != self.address(hsm)] if hsm else [known[0], gone]
            entry["servers"] = [{**each, NO_DISCOVERY: True} for each in server_entries(left or [gone])]
            files[str(path.relative_to(self.installation.root))] = (before, json.dumps(document, indent=2) + "\n")
        return files

    def _strict_listing(self) -> Files:
        """Return the settings of the emulation with the stricter reading of the key availability check."""
        path = self.installation.etc / "lab.json"
        if not path.exists():
            path.write_text("{}")
        before = path.read_text()
        after = json.dumps({"strict_list": "named"} | json.loads(before))
        return {str(path.relative_to(self.installation.root)): (before, after)}

    def _strict_hashes(self) -> Files:
        path = self.installation.etc / STRICT_HASH_FILE
        path.touch()
        return {str(path.relative_to(self.installation.root)): (path.read_text(), "on")}

    def _other_ca(self) -> Files:
        """Return another CA's certificate."""
        from hsmctl.lab.hsm.provision import outer_certificate

        path = self.installation.customer_ca
        if not path.exists():
            raise Conflict("the client has no CA certificate", "its cluster is not initialized", "hsmctl lab up")
        pem = outer_certificate("lab", "another CA").decode()
        stranger = pem[pem.index("-----BEGIN CERTIFICATE") :]
        return {str(path.relative_to(self.installation.root)): (path.read_text(), stranger)}
