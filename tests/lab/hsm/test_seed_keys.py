"""Proves that seed keys are written once, as whole pairs, and only if all of them fit."""

import pytest

from hsmctl.base.errors import DeviceError
from hsmctl.lab.folder import NodeFolder
from hsmctl.lab.hsm import provision
from hsmctl.lab.hsm.key_value import public_part
from hsmctl.lab.hsm.offered import capacity_of
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.seed_keys import seed_specs, write_seed_keys
from hsmctl.lab.hsm.softhsm import object_files, read_object, remove_object
from hsmctl.lab.hsm_processes import HsmPlace
from hsmctl.token.rules.key import PAIRED

pytestmark = pytest.mark.extended

TOKEN_KEY = bytes(range(32))


@pytest.fixture
def folder(tmp_path):
    folder = NodeFolder(tmp_path)
    place = HsmPlace(cluster_id="cluster-x", hsm_id="hsm-x", zone="us-east-1a", address="127.0.0.1")
    provision.build_empty(folder, NodeRecord(place=place, token_key=TOKEN_KEY.hex()))
    provision.add_token(folder, "ops_cu")
    return folder


def test_a_second_run_creates_only_the_pair_that_was_interrupted(folder):
    token = folder.tokens / "ops_cu"
    *_, (_, private) = write_seed_keys(folder, "ops_cu", 3)
    remove_object(token, private)
    (pair,) = write_seed_keys(folder, "ops_cu", 3)
    assert len({public_part(read_object(token, name), TOKEN_KEY) for name in pair}) == 1
    assert len(list(object_files(token))) == 5
    assert list(write_seed_keys(folder, "ops_cu", 3)) == []


def test_too_many_keys_are_refused_before_the_first_is_written(folder):
    with pytest.raises(DeviceError, match="the HSM holds 16666 keys"):
        list(write_seed_keys(folder, "ops_cu", 10**12))
    assert list(object_files(folder.tokens / "ops_cu")) == []


def test_the_pairs_stay_below_the_limit_of_asymmetric_keys():
    assert 2 * sum(spec.kind in PAIRED for spec in seed_specs(10_000)) <= capacity_of("hsm2m.medium").asymmetric
