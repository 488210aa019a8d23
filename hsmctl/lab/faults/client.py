"""The lab's injectable faults of the first client host: stale HSM addresses, a wrong CA, or a stricter cloudhsm-cli.

Each fault edits files of the host's emulated CloudHSM client. Clearing restores the previous file, unless the client
was reconfigured in the meantime.
"""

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

_UNUSED_HOST_NUMBER = 254
"""The last host number of a subnet, which no HSM gets."""
type Files = Mapping[str, tuple[str, str]]
"""The text of each file before and after the fault, by its path relative to the client's installation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientFaults:
    """Injects and clears the faults of the family CLIENT."""

    installation: Installation
    active: ActiveFaults
    address: Callable[[str], str]
    """Returns the IP address of the HSM with this id."""

    def prepare(self, fault: Fault) -> Fault:
        """Store the text of the affected files before and after the fault in the fault's `detail`."""
        if fault.name == "client-stale":
            files = self._stale_address_edits(fault.hsm)
        elif fault.name == "client-ca":
            files = self._wrong_ca_edits()
        elif fault.name == "client-strict-hash":
            files = self._strict_hash_edits()
        else:
            files = self._strict_listing_edits()
        if all(before == after for before, after in files.values()):
            raise Conflict(f"cannot inject {fault.name}", "it would change nothing", "choose another fault")
        return replace(fault, detail={"files": files})

    def apply(self, fault: Fault) -> None:
        """Edit the files if the fault is active, or else restore them.

        `fault.detail["files"]` has the `Files` that `prepare` stored. A file is replaced only if it has exactly the
        other of its two texts. So a second call does nothing, and a file that someone else changed is left alone.
        """
        is_active = any(active_fault.fault_id == fault.fault_id for active_fault in self.active.all())
        for name, (before, after) in fault.detail["files"].items():
            path = self.installation.root / name
            expected_text, new_text = (before, after) if is_active else (after, before)
            if path.read_text() == expected_text:
                mode = path.stat().st_mode & 0o777
                write_private(path, new_text.encode())
                path.chmod(mode)

    def _stale_address_edits(self, hsm: str | None) -> Files:
        """Return the edits that remove an HSM from each client component's configuration.

        If `hsm` is None, only the first HSM stays, beside an address where there is no HSM.
        """
        files = {}
        for component in COMPONENTS:
            path = self.installation.configuration(component)
            document = read(path)
            before = path.read_text()
            entry = document["clusters"][0]["cluster"]
            addresses = [server["hostname"] for server in entry["servers"]]
            if addresses == [UNCONFIGURED]:
                raise Conflict("the client is not configured", "it has no HSM addresses yet", "hsmctl lab up")
            unused_address = f"{addresses[0].rpartition('.')[0]}.{_UNUSED_HOST_NUMBER}"
            remaining = (
                [address for address in addresses if address != self.address(hsm)]
                if hsm
                else [addresses[0], unused_address]
            )
            # Without NO_DISCOVERY, the client would learn the missing HSMs from those that remain.
            entry["servers"] = [
                {**server, NO_DISCOVERY: True} for server in server_entries(remaining or [unused_address])
            ]
            files[str(path.relative_to(self.installation.root))] = (before, json.dumps(document, indent=2) + "\n")
        return files

    def _strict_listing_edits(self) -> Files:
        """Return the edit that makes `key list` fail as a whole if a key is on only one HSM.

        `lab.json` has the settings of the emulated cloudhsm-cli. The value "named" makes the error name that key. A
        value that the file already has is kept.
        """
        path = self.installation.etc / "lab.json"
        if not path.exists():
            path.write_text("{}")
        before = path.read_text()
        after = json.dumps({"strict_list": "named"} | json.loads(before))
        return {str(path.relative_to(self.installation.root)): (before, after)}

    def _strict_hash_edits(self) -> Files:
        """Return the edit that makes ECDSA in FIPS mode require a hash as strong as the curve."""
        path = self.installation.etc / STRICT_HASH_FILE
        path.touch()
        return {str(path.relative_to(self.installation.root)): (path.read_text(), "on")}

    def _wrong_ca_edits(self) -> Files:
        """Return the edit that replaces the customer CA's certificate with that of an unrelated CA."""
        from hsmctl.lab.hsm.provision import outer_certificate

        path = self.installation.customer_ca
        if not path.exists():
            raise Conflict("the client has no CA certificate", "its cluster is not initialized", "hsmctl lab up")
        pem = outer_certificate("lab", "another CA").decode()
        unrelated_certificate = pem[pem.index("-----BEGIN CERTIFICATE") :]
        return {str(path.relative_to(self.installation.root)): (path.read_text(), unrelated_certificate)}
