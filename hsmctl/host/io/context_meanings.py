"""What the names of a context mean: where its client hosts, tokens and files are. Operations store these texts."""

from __future__ import annotations

import time
from dataclasses import dataclass
from hashlib import sha256

from hsmctl.base.settings import Context
from hsmctl.change.surroundings import THIS_MACHINE
from hsmctl.host.rules.probe import LOCAL

_SSH_CONFIG_SECONDS = 30.0


@dataclass(frozen=True, slots=True)
class ContextMeanings:
    """The meanings of one context's names; empty for a name that it does not have."""

    context: Context

    def client(self, name: str) -> str:
        """The folder of a client's configuration, if it is not the default, and its host."""
        entry = next((each for each in self.context.clients if each.name == name), None)
        if entry is None:
            return ""
        return f"{entry.config_folder} on {self._host(name)}" if entry.config_folder else self._host(name)

    def token(self, name: str) -> str:
        """The token's library, what selects the token, and its host."""
        entry = next((each for each in self.context.tokens if each.name == name), None)
        if entry is None:
            return ""
        # Even the digest of another value could give a PIN away.
        paths = sorted(f"{key}={value}" for key, value in entry.environment.items() if value.startswith("/"))
        chosen = {
            "label": entry.label,
            "serial": entry.serial,
            "slot": "" if entry.slot is None else str(entry.slot),
            "cluster": entry.cluster,
            "environment": sha256(repr(paths).encode()).hexdigest()[:8] if paths else "",
        }
        words = "".join(f", {key} {value}" for key, value in chosen.items() if value)
        return f"{entry.module}{words} on {self._host(entry.host or LOCAL)}"

    def setting(self, key: str) -> str:
        """The files that `customer_ca` or `hardware_roots` names."""
        files = {"customer_ca": (self.context.customer_ca,), "hardware_roots": self.context.hardware_roots}[key]
        return " and ".join(str(each) for each in files if each)

    def _host(self, name: str) -> str:
        """Host name and port as SSH's configuration gives them, because an alias can be changed there."""
        entry = next((each for each in self.context.clients if each.name == name and each.host), None)
        if name == LOCAL or entry is None:
            return THIS_MACHINE if name == LOCAL else ""
        from hsmctl.host.io.ssh_config import SshAddress, SshConfig

        address = SshAddress(host=entry.host, user=entry.user, port=entry.port)
        found = SshConfig(self.context.ssh_config).settings(address, time.monotonic() + _SSH_CONFIG_SECONDS)
        return f"{found.hostname}:{found.port}"
