"""Caches the key labels of each cluster in the state folder, for tab completion in the shell.

Completion must not log in to an HSM, so it offers the labels that `key list` or `sync check` saw last. Each cluster has
a file with one label on each line.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from hsmctl.base.private_files import write_private
from hsmctl.base.settings import Settings


def store_key_names(settings: Settings, cluster_id: str, labels: Iterable[str]) -> None:
    """Replace the cached labels of a cluster. They are only a convenience, so a failed write is ignored."""
    content = "\n".join(sorted({label for label in labels if label.isprintable()})).encode()
    path = _folder(settings) / cluster_id
    with suppress(OSError):
        if not path.exists() or path.read_bytes() != content:
            write_private(path, content)


def stored_key_names(settings: Settings) -> Iterator[tuple[str, str]]:
    """Yield each label of the context's clusters, with the id of its cluster."""
    with suppress(OSError):
        for path in sorted(_folder(settings).glob("cluster-*")):
            yield from ((label, path.name) for label in path.read_bytes().decode(errors="replace").splitlines())


def _folder(settings: Settings) -> Path:
    """Return the cache folder, which is separate for each context name, AWS profile, region and endpoint."""
    context = settings.context
    context_identity = ascii((context.name, context.profile, context.region, context.endpoint_url))
    return settings.state_folder / "key-names" / sha256(context_identity.encode()).hexdigest()[:16]
