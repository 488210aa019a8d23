"""Describes what the names in a context stand for: where its client hosts, tokens and files are.

An operation stores these descriptions, so that a later resume can notice that a name now points somewhere else. Values
that could be secret are left out or reduced to a short digest.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from hashlib import sha256

from hsmctl.base.settings import Context
from hsmctl.base.time_limit import deadline_for_answer
from hsmctl.change.rules.uses import absolute
from hsmctl.change.surroundings import THIS_MACHINE
from hsmctl.host.rules.probe import LOCAL


@dataclass(frozen=True, slots=True)
class ContextMeanings:
    """Describes the names of one context. A name that the context lacks gets an empty description."""

    context: Context
    context_of: Callable[[str], Context] | None = None
    """Returns the context with one cluster's own settings applied; None if all clusters share them."""

    def client(self, name: str) -> str:
        """Describe a client by its host, and by its configuration folder if that is not the default."""
        entry = next((client for client in self.context.clients if client.name == name), None)
        if entry is None:
            return ""
        folder = absolute(entry.config_folder) if name == LOCAL else entry.config_folder
        if folder:
            return f"{folder} on {self._host(name)}"
        return self._host(name)

    def token(self, name: str) -> str:
        """Describe a PKCS#11 token by its library, the settings that select it, and its host.

        An example is `/usr/lib/libsofthsm2.so, label test on app1.example.com:22`.

        Args:
            name: The token's name in the settings, or its label.
        """
        tokens = self.context.tokens
        by_label = {token.label: token for token in tokens}
        by_name = {token.name: token for token in tokens}
        entry = by_name.get(name) or by_label.get(name)
        if entry is None:
            return ""
        # Only paths are used: even the digest of another variable could reveal a PIN.
        paths = sorted(f"{key}={value}" for key, value in entry.environment.items() if value.startswith("/"))
        slot = "" if entry.slot is None else str(entry.slot)
        environment = _short_digest(paths) if paths else ""
        selectors = {
            "label": entry.label,
            "serial": entry.serial,
            "slot": slot,
            "cluster": entry.cluster,
            "environment": environment,
        }
        words = "".join(f", {key} {value}" for key, value in selectors.items() if value)
        return f"{entry.module}{words} on {self._host(entry.host or LOCAL)}"

    def setting(self, key: str, cluster: str) -> str:
        """Describe a default that a plan relies on, for the cluster with this id or name.

        Args:
            key: `first client` for the first client host on which hsmctl can run programs, or the name of a setting:
                `customer_ca`, `hardware_roots` or `user`.
        """
        context = self.context_of(cluster) if self.context_of else self.context
        if key == "first client":
            host_names = (client.name for client in context.clients if client.has_login)
            return self.client(next(host_names, ""))
        values = {
            "customer_ca": (context.customer_ca,),
            "hardware_roots": context.hardware_roots,
            "user": (context.user.lower(),),
        }
        return " and ".join(str(value) for value in values[key] if value)

    def _host(self, name: str) -> str:
        """Describe a host. An SSH alias is resolved to host name and port, because its target can change.

        A `remote` client is one with an SSH host, or with `exec`, a command such as `kubectl exec` that replaces SSH.
        """
        entry = next((client for client in self.context.clients if client.name == name and client.remote), None)
        if name == LOCAL:
            return THIS_MACHINE
        if entry is None:
            return ""
        if entry.exec:  # its arguments may be secret
            return f"{entry.exec[0]} {_short_digest(entry.exec)}"
        from hsmctl.host.io.ssh_config import SshAddress, SshConfig

        address = SshAddress(host=entry.host, user=entry.user, port=entry.port)
        settings = SshConfig(self.context.ssh_config).settings(address, deadline_for_answer())
        return f"{settings.hostname}:{settings.port}"


def _short_digest(words: Sequence[str]) -> str:
    return sha256(repr(words).encode()).hexdigest()[:8]
