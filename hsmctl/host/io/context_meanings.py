"""What the names of a context mean: where its client hosts, tokens and files are. Operations store these texts."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from hashlib import sha256

from hsmctl.base.settings import Context
from hsmctl.change.rules.uses import absolute
from hsmctl.change.surroundings import THIS_MACHINE
from hsmctl.host.rules.probe import LOCAL

_SSH_CONFIG_SECONDS = 30.0


@dataclass(frozen=True, slots=True)
class ContextMeanings:
    """The meanings of one context's names; empty for a name that it does not have."""

    context: Context
    context_of: Callable[[str], Context] | None = None
    """The context as it applies to a cluster; None if it is the same for all."""

    def client(self, name: str) -> str:
        """The folder of a client's configuration, if it is not the default, and its host."""
        entry = next((each for each in self.context.clients if each.name == name), None)
        if entry is None:
            return ""
        folder = absolute(entry.config_folder) if name == LOCAL else entry.config_folder
        return f"{folder} on {self._host(name)}" if folder else self._host(name)

    def token(self, name: str) -> str:
        """The token's library, what selects the token, and its host."""
        tokens = self.context.tokens
        entry = ({each.label: each for each in tokens} | {each.name: each for each in tokens}).get(name)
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

    def setting(self, key: str, cluster: str) -> str:
        """The value of a default that `Uses.settings` lists, for the cluster of this id or name."""
        context = self.context_of(cluster) if self.context_of else self.context
        if key == "first client":
            return self.client(next((each.name for each in context.clients if each.remote or each.name == LOCAL), ""))
        values = {
            "customer_ca": (context.customer_ca,),
            "hardware_roots": context.hardware_roots,
            "user": (context.user.lower(),),
        }
        return " and ".join(str(each) for each in values[key] if each)

    def _host(self, name: str) -> str:
        """Host name and port as SSH's configuration gives them, because an alias can be changed there."""
        entry = next((each for each in self.context.clients if each.name == name and each.remote), None)
        if name == LOCAL or entry is None:
            return THIS_MACHINE if name == LOCAL else ""
        if entry.exec:  # its arguments may be secret
            return f"{entry.exec[0]} {sha256(repr(entry.exec).encode()).hexdigest()[:8]}"
        from hsmctl.host.io.ssh_config import SshAddress, SshConfig

        address = SshAddress(host=entry.host, user=entry.user, port=entry.port)
        found = SshConfig(self.context.ssh_config).settings(address, time.monotonic() + _SSH_CONFIG_SECONDS)
        return f"{found.hostname}:{found.port}"
