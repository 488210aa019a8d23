"""A backup is offered for a deleted key only if it can hold the key."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from support.world import World, made_keys

from hsmctl.aws.cluster import BackupState
from hsmctl.key.rules.key_age import KeyOrigin
from hsmctl.key.rules.restorable import backup_warnings
from hsmctl.token.rules.key import Identity, Key, KeyKind, KeySpec, ObjectClass

TAKEN = datetime(2027, 1, 1, tzinfo=UTC)
BACKUP = SimpleNamespace(backup_id="backup-a", state=BackupState.READY, created=TAKEN, never_expires=False)
KEY = Key(identity=Identity(ObjectClass.SECRET, b"1", b"kek"), key_type="AES")
PRIVATE, PUBLIC = made_keys(KeySpec(kind=KeyKind.RSA, size="2048", label=b"tls", key_id=b"1"))


@pytest.mark.parametrize(
    ("hours", "made", "says"),
    [
        (-1, False, "2027-01-08. To restore"),
        (1, True, "no backup contains kek"),
        (1, False, "may predate kek"),
    ],
)
def test_the_plan_compares_the_backup_with_the_key(hours, made, says):
    origin = KeyOrigin(at=TAKEN + timedelta(hours=hours), made=made, source="")
    (warning,) = backup_warnings([BACKUP], 7, [KEY], {KEY.identity: origin})
    assert says in warning


def test_an_imported_pair_gets_one_warning():
    private, public = (
        Key(identity=Identity(half, b"1", b"web"), key_type="EC") for half in (ObjectClass.PRIVATE, ObjectClass.PUBLIC)
    )
    origins = {private.identity: KeyOrigin(at=TAKEN + timedelta(hours=1), made=False, imported=True, source="")}
    (warning,) = backup_warnings([BACKUP], 7, [private, public], origins)
    assert warning.startswith("no backup contains web:")
    _, about_the_rest = backup_warnings([BACKUP], 7, [private, public, KEY], origins)
    assert "It may predate kek, whose age is unknown." in about_the_rest


@pytest.mark.parametrize(
    ("private_origin", "says"),
    [
        pytest.param({"made": True}, "no backup contains tls", id="the pair was generated"),
        pytest.param({"made": False, "imported": True}, "may predate tls", id="only the private key was imported"),
        pytest.param(None, "may predate tls", id="the journal knows neither"),
    ],
)
def test_a_public_key_is_as_old_as_its_private_key_only_if_they_were_generated_together(private_origin, says):
    (backup,) = World().plane.backups()
    origins = {}
    if private_origin:
        origins[PRIVATE.identity] = KeyOrigin(at=backup.created + timedelta(hours=1), source="", **private_origin)
    (warning,) = backup_warnings([backup], 7, [PUBLIC], origins)
    assert says in warning
