"""Keeps the ids of a region's clusters in the state folder, so that a restarted exporter lists the same targets.

If its first listing failed, Prometheus would otherwise lose the target of each cluster, and get one for the region.
"""

from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256

from hsmctl.aws.cluster import is_id
from hsmctl.base.private_files import write_private
from hsmctl.base.settings import Settings


class KnownClusters:
    """The last listing of one region of a context. It is only a cache, so a file that is unusable is ignored."""

    def __init__(self, settings: Settings) -> None:
        context = settings.context
        identity = ascii((context.name, context.profile, context.region, context.endpoint_url, context.clusters))
        self._path = settings.state_folder / "exporter-targets" / sha256(identity.encode()).hexdigest()[:16]

    def read(self) -> Sequence[str] | None:
        """Return the ids; None if none are known."""
        try:
            return [word for word in self._path.read_text(errors="replace").split() if is_id(word)] or None
        except OSError:
            return None

    def write(self, cluster_ids: Sequence[str]) -> None:
        """Replace the ids."""
        with suppress(OSError):
            write_private(self._path, "\n".join(cluster_ids).encode())
