"""Queues the notices about client hosts that were skipped, until a command or a screen shows them.

`HostChoice` adds a notice whenever it uses another host in place of a broken one. A broken host is reported once, and
again only after it has worked in between. A host that was skipped without having a fault, such as one that lacks
cloudhsm-cli, gets no notice.
"""

import threading
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.host.rules.serving import SkippedHost


class SkipNotices:
    """The pending notices, at most one for each cluster and host. Several threads can use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sentences: dict[tuple[str, str], str] = {}
        """By cluster and host; empty once it was shown."""

    def add(self, cluster_id: str, used_host: str, skipped: Iterable[SkippedHost], *, are_shown: bool) -> None:
        """Record that `used_host` was used in place of the skipped hosts.

        Args:
            are_shown: The caller shows these hosts itself, so they are only marked as reported.
        """
        with self._lock:
            # `used_host` works again, so forget that it was reported; a new fault then gets a new notice.
            if self._sentences.get((cluster_id, used_host)) == "":
                del self._sentences[cluster_id, used_host]
            for host in skipped:
                if are_shown:
                    self._sentences[cluster_id, host.name] = ""
                elif host.is_broken:
                    sentence = f"used {used_host}, because {host.says}; next: " + host.fix
                    self._sentences.setdefault((cluster_id, host.name), sentence)

    def take(self) -> tuple[str, ...]:
        """Return the notices that have not been shown yet, and mark them as shown."""
        with self._lock:
            unshown = tuple(filter(None, self._sentences.values()))
            self._sentences = dict.fromkeys(self._sentences, "")
        return unshown
