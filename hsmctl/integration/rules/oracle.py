"""Generates the files and checks for Transparent Data Encryption (TDE) of Oracle Database 19c with an HSM.

`integration apply` only copies the PKCS#11 library to where Oracle looks for it, and adds a line to sqlnet.ora. Oracle
itself creates the master key, when the administrator runs the SQL from `next_statements`. The functions named
`…_finding` judge data that their callers have read, for plans and for `integration check`. The set-up follows the
CloudHSM user guide, page oracle-tde.
"""

import re
from collections.abc import Iterator, Sequence
from datetime import datetime
from pathlib import PurePosixPath

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.findings import Finding
from hsmctl.base.text_format import instant
from hsmctl.integration.rules.file_parts import FilePart, MarkedBlock, OwnFile, lines, remove_block
from hsmctl.integration.rules.finding import bad, ok, unknown
from hsmctl.integration.rules.integration import Integration

LIBRARY_FOLDER = "/opt/oracle/extapi/64/hsm"
FOLDERS = (LIBRARY_FOLDER, "/opt/oracle/extapi/64", "/opt/oracle/extapi", "/opt/oracle")
MASTER_KEY = b"ORACLE.TDE.HSM.MK."
"""The prefix of a master key's label (UNCONFIRMED: AWS's guide does not name it)."""
DATA_LOSS = "without its current and previous master keys, an Oracle database and its backups can never be decrypted"
_HSM_WALLET = r"(?i:[ \t]*encryption_wallet_location *= *\( *source *= *\( *method *= *hsm *\) *\)[ \t\r]*$)"


def oracle_parts(integration: Integration) -> Iterator[FilePart]:
    """Yield the copy of the library, and the block for sqlnet.ora that makes the HSM the key store."""
    path = library_copy(integration)
    module = integration.module
    yield OwnFile(path=path, topic="library", mode=0o755, owner=integration.user, derived=False, copy_of=module)
    content = lines("encryption_wallet_location=(source=(method=hsm))")
    yield MarkedBlock(path=sqlnet_file(integration), topic="configuration", content=content, disables=_HSM_WALLET)


def library_copy(integration: Integration) -> str:
    """Return the path at which Oracle looks for the PKCS#11 library."""
    return f"{LIBRARY_FOLDER}/{PurePosixPath(integration.module).name}"


def sqlnet_file(integration: Integration) -> str:
    """Return the path of sqlnet.ora, the file that names Oracle's key store."""
    return f"{integration.home}/network/admin/sqlnet.ora"


def parse_oracle_homes(oratab: str) -> list[str]:
    """Return the distinct ORACLE_HOME folders in the text of /etc/oratab."""
    return sorted(set(re.findall(r"^\w[^:\n]*:(/[^:\n]+):", oratab, re.MULTILINE)))


def next_statements(crypto_user: str) -> tuple[str, str]:
    """Return the SQL that the administrator must run: to create the master key, and to open the key store."""
    identified = f'identified by "{crypto_user}{":" if crypto_user else ""}PASSWORD";'
    return (
        f"as sysdba, only once (each run makes a new master key): administer key management set key {identified}",
        f"after each start of the database: administer key management set keystore open {identified}",
    )


def release_finding(home: str, libraries: Sequence[str]) -> Finding:
    """Check that the release is 19c, judging by the names of the client libraries in ORACLE_HOME.

    The highest number counts, because the names with lower ones are only links.
    """
    releases = [int(match[1]) for path in libraries if (match := re.search(r"\.so\.([0-9]{1,3})\.", path))]
    if not releases:
        return unknown("Oracle", f"{home}/lib has no libclntsh.so.*", "name ORACLE_HOME with --home")
    if max(releases) != 19:
        return bad("Oracle", f"{home} is release {max(releases)}", "use 19c, which AWS supports with Client SDK 5")
    return ok("Oracle", f"{home} is release 19")


def folder_finding(integration: Integration, files: Sequence[str]) -> Finding:
    """Check that Oracle's library folder, whose `files` are given, holds nothing but hsmctl's copy."""
    others = [path for path in files if path != library_copy(integration)]
    if others:
        return bad("library", f"Oracle may load {', '.join(others)}", f"move other files out of {LIBRARY_FOLDER}")
    return ok("library", f"{LIBRARY_FOLDER} has no other file")


def wallet_finding(integration: Integration, sqlnet_text: str) -> Finding:
    """Check that sqlnet.ora names no other key store, since replacing it would cut the database off from its keys."""
    path = sqlnet_file(integration)
    other_settings = re.sub(
        f"^{_HSM_WALLET}", "", remove_block(integration.name, path, sqlnet_text), flags=re.MULTILINE
    )
    if re.search(r"^\s*encryption_wallet_location", other_settings, re.IGNORECASE | re.MULTILINE):
        fix = "if it holds master keys, migrate them as Oracle describes; else delete that entry"
        return bad("wallet", f"{path} names another key store", fix)
    return ok("wallet", f"{path} names no other key store")


def backup_finding(first_seen: datetime, backups: Sequence[Backup]) -> Finding:
    """Check that the cluster has a backup that is newer than all master keys.

    Args:
        first_seen: When hsmctl first saw the newest master key. It stands in for the creation date, which HSMs do not
            store.
    """
    ready_backups = [
        (backup.created, backup.backup_id) for backup in backups if backup.state is BackupState.READY and backup.created
    ]
    fix = "check again after the next backup: AWS makes one every 24 hours, and when an HSM is added"
    if not ready_backups:
        return bad("backup", "the cluster has no READY backup", fix)
    created, backup_id = max(ready_backups)
    if created > first_seen:
        return ok("backup", f"{backup_id} was taken after the newest master key was first seen")
    return unknown("backup", f"no backup since the newest master key was first seen, at {instant(first_seen)}", fix)
