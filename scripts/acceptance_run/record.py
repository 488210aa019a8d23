"""The private folder of a run, and its record of what it has made, by which a later start can clean up."""

import fcntl
import json
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from acceptance_run.errors import Refused
from acceptance_run.site import Site
from acceptance_run.waiting import attempts
from hsmctl.base.private_files import private_folder, write_private

TAG = "hsmctl:acceptance"
"""The tag of a run's clusters. Its value is the run's id."""
_FILE = "record.json"
_LOCK_SECONDS = 5.0
"""How long the commands of a killed run may take to end."""


@dataclass(kw_only=True)
class Record:
    """It is saved before the first order. The id alone finds everything in AWS, so a kill can lose nothing."""

    folder: Path
    run_id: str
    site: Site
    account_id: str
    is_open: bool = False
    """Whether something may have been created or changed, and not yet cleaned up."""
    earlier_clusters: list[str] = field(default_factory=list)
    clusters: list[str] = field(default_factory=list)
    """AWS lists a deleted cluster only for a while, and its backups and security group outlive that."""
    security_groups: list[str] = field(default_factory=list)
    host_files: dict[str, str] = field(default_factory=dict)
    """The checksum, mode and owner of each file of the host's configuration before the run. Empty once it is back."""
    host_had_packages: bool = True

    @classmethod
    def create(cls, base: Path, site: Site, account_id: str) -> Record:
        run_id = secrets.token_hex(6)
        folder = private_folder(base / f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{run_id}")
        return cls(folder=folder, run_id=run_id, site=site, account_id=account_id)

    @property
    def cluster_name(self) -> str:
        return f"acceptance-{self.run_id}"

    @property
    def record_file(self) -> Path:
        return self.folder / _FILE

    def save(self) -> None:
        document = {name: value for name, value in asdict(self).items() if name != "folder"}
        write_private(self.record_file, json.dumps(document, indent=2).encode())

    def save_if_possible(self) -> None:
        """A full disk must not keep HSMs from being deleted."""
        with suppress(OSError):
            self.save()


def open_records(base: Path) -> list[Record]:
    """Return the records of the runs that were not cleaned up."""
    records = []
    for path in sorted(base.glob(f"*/{_FILE}")):
        try:
            document = json.loads(path.read_bytes())
            records.append(Record(**{**document, "folder": path.parent, "site": Site(**document["site"])}))
        except (OSError, ValueError, LookupError, TypeError) as error:
            fix = f"delete the clusters with the tag {TAG} yourself, and then that folder"
            raise Refused(f"{path} cannot be read; {fix}") from error
    return [record for record in records if record.is_open]


@contextmanager
def only_run(base: Path) -> Iterator[int]:
    """Hold the lock of this folder, and yield its descriptor.

    Every command inherits it. So no start cleans up while another run, or a command of a killed one, can still order.
    """
    with (private_folder(base) / "lock").open("w") as lock:
        for _ in attempts(_LOCK_SECONDS):
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
        else:
            raise Refused(f"another run, or a command of a killed one, still holds {lock.name}; wait for it, or end it")
        yield lock.fileno()
