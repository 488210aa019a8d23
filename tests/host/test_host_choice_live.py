"""Key work goes through the library of the next host if the first is cut off, and through `local` without SSH."""

import json

import pytest
from support.forked_runs import hsmctl
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def lab():
    with rehearsal("--hsms 1 --seed-keys 1 --clients 2") as lab:
        yield lab


@pytest.mark.usefixtures("lab")
def test_the_library_of_the_lab_works_on_this_machine():
    hsmctl("--lab key generate EC --label here --client local")
    assert "Key operations are possible on local" in hsmctl("--lab client check local").out


def test_a_key_is_made_once_through_the_next_host(lab):
    file = lab.installation("app1").configuration("pkcs11")
    original = file.read_text()
    document = json.loads(original)
    document["clusters"][0]["cluster"]["servers"][0]["port"] = 2225  # the lab's HSM does not listen there
    file.write_text(json.dumps(document))
    try:
        assert "used app2, because app1 did not connect" in hsmctl("key generate AES --label once").err
        assert hsmctl("key list -o name --client app2").out.split().count("once") == 1
        hsmctl("key list --client app1", (7,))
    finally:
        file.write_text(original)
