"""The labels that the last listing of each cluster had, for the shell's completion, which must not log in."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from hsmctl.base.private_files import write_private
from hsmctl.base.settings import Settings


def store_key_names(settings: Settings, cluster_id: str, labels: Iterable[str]) -> None:
    """Replace the labels of a cluster. They are only a convenience, so a failure is no error."""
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
    context = settings.context
    place = ascii((context.name, context.profile, context.region, context.endpoint_url))
    return settings.state_folder / "key-names" / sha256(place.encode()).hexdigest()[:16]
