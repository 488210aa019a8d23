"""Transparent Data Encryption of Oracle Database 19c (user guide, oracle-tde). Oracle creates the master key."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from datetime import datetime
from pathlib import PurePosixPath

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.base.findings import Finding
from hsmctl.base.text_format import instant
from hsmctl.integration.rules.file_parts import FilePart, MarkedBlock, OwnFile, lines, without_block
from hsmctl.integration.rules.finding import bad, ok, unknown
from hsmctl.integration.rules.integration import Integration

LIBRARY_FOLDER = "/opt/oracle/extapi/64/hsm"
FOLDERS = (LIBRARY_FOLDER, "/opt/oracle/extapi/64", "/opt/oracle/extapi", "/opt/oracle")
MASTER_KEY = b"ORACLE.TDE.HSM.MK."
"""How the label of a master key begins (UNCONFIRMED: AWS's guide does not name it)."""
DATA_LOSS = "without its current and previous master keys, an Oracle database and its backups can never be decrypted"
_HSM_WALLET = r"(?i:[ \t]*encryption_wallet_location *= *\( *source *= *\( *method *= *hsm *\) *\)[ \t\r]*$)"


def oracle_parts(integration: Integration) -> Iterator[FilePart]:
    """The copy of the library, and the line in sqlnet.ora."""
    path = library_copy(integration)
    module = integration.module
    yield OwnFile(path=path, topic="library", mode=0o755, owner=integration.user, derived=False, copy_of=module)
    content = lines("encryption_wallet_location=(source=(method=hsm))")
    yield MarkedBlock(path=sqlnet_file(integration), topic="configuration", content=content, disables=_HSM_WALLET)


def library_copy(integration: Integration) -> str:
    """Where Oracle looks for the PKCS#11 library."""
    return f"{LIBRARY_FOLDER}/{PurePosixPath(integration.module).name}"


def sqlnet_file(integration: Integration) -> str:
    """The file that names the key store."""
    return f"{integration.home}/network/admin/sqlnet.ora"


def homes_in(oratab: str) -> list[str]:
    """The ORACLE_HOME of each database in /etc/oratab, each once."""
    return sorted(set(re.findall(r"^\w[^:\n]*:(/[^:\n]+):", oratab, re.MULTILINE)))


def next_statements(crypto_user: str) -> tuple[str, str]:
    """What the administrator of the database does after the files are written."""
    identified = f'identified by "{crypto_user}{":" if crypto_user else ""}PASSWORD";'
    return (
        f"as sysdba, only once (each run makes a new master key): administer key management set key {identified}",
        f"after each start of the database: administer key management set keystore open {identified}",
    )


def release_finding(home: str, libraries: Sequence[str]) -> Finding:
    """Whether the release is 19c, by the names of the client libraries in ORACLE_HOME; older ones are links."""
    releases = [int(found[1]) for path in libraries if (found := re.search(r"\.so\.([0-9]{1,3})\.", path))]
    if not releases:
        return unknown("Oracle", f"{home}/lib has no libclntsh.so.*", "name ORACLE_HOME with --home")
    if max(releases) != 19:
        return bad("Oracle", f"{home} is release {max(releases)}", "use 19c, which AWS supports with Client SDK 5")
    return ok("Oracle", f"{home} is release 19")


def folder_finding(integration: Integration, files: Sequence[str]) -> Finding:
    """Whether Oracle can load only the right library."""
    others = [path for path in files if path != library_copy(integration)]
    if others:
        return bad("library", f"Oracle may load {', '.join(others)}", f"move other files out of {LIBRARY_FOLDER}")
    return ok("library", f"{LIBRARY_FOLDER} has no other file")


def wallet_finding(integration: Integration, sqlnet: str) -> Finding:
    """Whether another key store is configured. Replacing it would cut the database off from its present keys."""
    path = sqlnet_file(integration)
    rest = re.sub(f"^{_HSM_WALLET}", "", without_block(integration.name, path, sqlnet), flags=re.MULTILINE)
    if re.search(r"^\s*encryption_wallet_location", rest, re.IGNORECASE | re.MULTILINE):
        fix = "if it holds master keys, migrate them as Oracle describes; else delete that entry"
        return bad("wallet", f"{path} names another key store", fix)
    return ok("wallet", f"{path} names no other key store")


def backup_finding(seen: datetime, backups: Sequence[Backup]) -> Finding:
    """Whether a backup was made after all master keys existed. HSMs store no date, so their first sighting counts."""
    ready = [(each.created, each.backup_id) for each in backups if each.state is BackupState.READY and each.created]
    fix = "check again after the next backup: AWS makes one every 24 hours, and when an HSM is added"
    if not ready:
        return bad("backup", "the cluster has no READY backup", fix)
    created, backup_id = max(ready)
    if created > seen:
        return ok("backup", f"{backup_id} was taken after the newest master key was first seen")
    return unknown("backup", f"no backup since the newest master key was first seen, at {instant(seen)}", fix)
