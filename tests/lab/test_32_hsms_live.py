"""A live lab of the largest size: every HSM is listed, read and reached, and a key that one lacks is found."""

from collections import Counter

import pytest
from support.forked_runs import data, hsmctl, own_lab

pytestmark = pytest.mark.extended

KEY = "db-kek-000"


def test_a_key_that_one_of_32_hsms_lacks_is_found():
    with own_lab("--hsms 32 --azs 4 --seed-keys 1"):
        hsms = data("hsm list")
        assert list(Counter(hsm["zone"] for hsm in hsms if hsm["state"] == "active").values()) == [8, 8, 8, 8]
        probed = data("net probe", "pairs[].[client, hsm, answer]")
        expected = [[client, hsm["hsm_id"], "open_tls_server"] for client in ("app1", "local") for hsm in hsms]
        assert sorted(probed) == sorted(expected)

        faulty = hsms[17]["hsm_id"]
        hsmctl(f"lab fault inject key-missing --hsm {faulty} --key {KEY}")
        assert data("sync check", "findings[].[name, hsms]", (1,)) == [[KEY, [faulty]]]
        (cells,) = data("sync check --via lab-node --timeout 2m", "differences[].cells", (1,))
        assert len(cells) == 32
        assert [hsm_id for hsm_id, cell in cells.items() if cell == "missing"] == [faulty]
