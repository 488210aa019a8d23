"""Keeps the sentences about skipped client hosts until a command or a screen shows them."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.host.rules.serving import SkippedHost


class SkipNotices:
    """Names a broken host once, and again only after it has worked in between."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sentences: dict[tuple[str, str], str] = {}
        """By cluster and host; empty once it was shown."""

    def add(self, cluster_id: str, used_host: str, skipped: Iterable[SkippedHost], *, are_shown: bool) -> None:
        """Note which host was used instead of which others."""
        with self._lock:
            if self._sentences.get((cluster_id, used_host)) == "":
                del self._sentences[cluster_id, used_host]
            for host in skipped:
                if are_shown:
                    self._sentences[cluster_id, host.name] = ""
                elif host.is_broken:
                    sentence = f"used {used_host}, because {host.says}; next: " + host.fix
                    self._sentences.setdefault((cluster_id, host.name), sentence)

    def take(self) -> tuple[str, ...]:
        """Return the sentences that nobody has shown yet."""
        with self._lock:
            unshown = tuple(filter(None, self._sentences.values()))
            self._sentences = dict.fromkeys(self._sentences, "")
        return unshown
