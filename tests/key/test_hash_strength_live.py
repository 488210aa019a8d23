"""On a FIPS cluster that refuses weak hashes, hsmctl's own signatures work, and a refusal names the hash."""

from pathlib import Path

import pytest
from support.forked_runs import hsmctl
from support.lab.rehearsal import rehearsal

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

HASHES = {"P-384": "sha384", "P-521": "sha512"}


@pytest.fixture(scope="module", autouse=True)
def _strict_lab():
    with rehearsal("--hsms 2 --seed-keys 0"):
        Path("file").write_text("release")
        for curve in HASHES:
            hsmctl(f"--lab key generate ec --size {curve} --label {curve}")
        hsmctl("--lab key sign P-384 file")
        hsmctl("--lab sync check --deep --save-baseline baseline.json")
        hsmctl("lab fault inject client-strict-hash")
        yield


@pytest.mark.parametrize("line", ["P-384 file", "P-521 file --bundle approve.json"])
def test_a_refusal_names_the_hash_that_works(line):
    option = f"--hash {HASHES[line.split()[0]]}"
    hsmctl(f"key sign {line}", (ExitCode.DEVICE, ExitCode.USAGE), says=option)
    hsmctl(f"key sign {line} {option}")


def test_both_keys_prove_themselves_and_compare_with_stored_proofs():
    ended = hsmctl("--lab sync check --deep --baseline baseline.json -o json")
    assert "CKR_FUNCTION_FAILED" not in ended.out
    assert "matches no public key" not in ended.out


def test_the_doctor_signs_on_every_curve():
    rows = [row for row in hsmctl("token doctor -o wide", range(8)).out.splitlines() if "ECDSA" in row]
    assert rows
    assert not [row for row in rows if "CKR_" in row]


def test_a_report_is_signed_and_verified():
    cluster = hsmctl("cluster list -o name").out.strip()
    hsmctl(f"posture report --out report.html --sign 'pkcs11:token={cluster};object=P-384'", (0, 1, 6), says="-sha384")
    hsmctl("posture verify report.html")


@pytest.mark.parametrize(
    "error", ["CKR_FUNCTION_FAILED", "CKR_MECHANISM_INVALID", "Digest security strength (128) is weaker"]
)
def test_explain_names_the_option(error):
    hsmctl(f"explain '{error}'", says="--hash")
