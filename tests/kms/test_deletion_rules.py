"""Each condition of the rules that protect keys which KMS still needs, alone and at its limit."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.world import NOW, aes

from hsmctl.base.errors import Conflict
from hsmctl.base.evidence import Ok
from hsmctl.key.rules.kms_keys import IMPORT_RECORD, check_no_backing_key, import_warnings
from hsmctl.kms.rules.usage import LastUse, check_not_recently_used
from hsmctl.token.rules.key_record import key_inputs

ARN = "arn:aws:kms:eu-central-1:111122223333:key/1"


def ago(days):
    return None if days is None else NOW - timedelta(days=days)


@pytest.mark.parametrize(
    ("used", "recorded", "created", "holds", "unknown"),
    [
        (30, 90, 90, True, False),
        (29, 90, 90, False, False),
        (None, 30, 90, True, False),
        (None, 29, 90, False, True),
        (None, 5, 5, True, False),
        (1, 5, 90, False, False),
    ],
    ids=["30 days ago", "29 days ago", "recorded for 30", "recorded for 29", "a young key", "used, short record"],
)
def test_a_key_is_unused_only_if_kms_recorded_no_use_for_30_days(used, recorded, created, holds, unknown):
    key = SimpleNamespace(name="invoices", created=ago(created))
    check = check_not_recently_used(
        key, Ok(LastUse(at=ago(used), operation="Encrypt", recorded_since=ago(recorded))), NOW
    )
    assert (check.holds, check.unknown) == (holds, unknown)


def test_only_an_aes_key_with_an_arn_that_cannot_be_extracted_belongs_to_kms():
    lookalikes = [aes("data"), aes(ARN, extractable=True), replace(aes(ARN), key_type="GENERIC")]
    check_no_backing_key(lookalikes)
    with pytest.raises(Conflict, match="belongs to KMS"):
        check_no_backing_key([*lookalikes, aes(ARN)])


def test_the_original_of_an_imported_key_is_known_by_its_id_and_value():
    original = aes("data")
    imported = {"kind": IMPORT_RECORD, "kms_key_id": ARN, **key_inputs(original)}
    renamed = replace(original, identity=original.identity._replace(label=b"renamed"))
    assert len(import_warnings([imported], [renamed])) == 1
    assert import_warnings([imported], [replace(original, material=aes("other").material)]) == ()
    assert import_warnings([{**imported, "kind": "key-disabled"}], [original]) == ()
