"""What a cluster has printed loses its names, ids and addresses before it enters a bug report."""

import re
from pathlib import Path

import pytest

from hsmctl.app.assumptions.anonymous import Anonymizer
from hsmctl.aws import iam_policy


@pytest.fixture(scope="module")
def anonymizer():
    return Anonymizer(["backup", "root key"])


def test_a_usage_error_stays_whole(anonymizer):
    text = "error: invalid value '1000' for '--max-items <MAX_ITEMS>': 1000 is not in 1..=100"
    assert anonymizer.text(text) == text


@pytest.mark.parametrize(
    "text",
    [
        "user list has no data.users[].username",
        "key list has no data.matched_keys[].key-info.cluster-coverage",
        "Login failed: Incorrect authentication credentials",
        "An error occurred (AccessDeniedException) when calling the CreateHsm operation",
        "is not authorized to perform: ec2:CreateTags",
        "cloudhsm:DescribeClusters denied: UnauthorizedOperation, InvalidGroup.NotFound",
        "libc.so.6: version `GLIBC_2.38' not found",
        "it returned CKR_DEVICE_ERROR",
    ],
)
def test_fixed_words_stay(anonymizer, text):
    assert anonymizer.text(text) == text


def test_every_action_of_a_policy_stays(anonymizer):
    actions = re.findall(r'"([a-z0-9]+:[A-Z]\w+)"', Path(iam_policy.__file__).read_text())
    own_services = [action for action in actions if action.startswith(("cloudhsm:", "ec2:", "logs:", "cloudwatch:"))]
    assert [action for action in own_services if anonymizer.text(action) != action] == []


@pytest.mark.parametrize(
    "name",
    [
        "10.1.2.3:2223",
        "fd00::1",
        "111122223333",
        "cluster-abcdefghijk",
        "/home/ann/cli.cfg",
        "ann@example.com",
        "Zyxcorp",
        "alice",
        "ops_cu",
        "0x00000000001a2b3c",
        "Backup",
        "root key",
        "ZyxcorpException",
        "secretsmanager:ZyxcorpPassword",
        "data.example.com",
        "Test.Internal",
    ],
)
def test_a_name_in_a_message_is_hidden(anonymizer, name):
    assert anonymizer.text(f"Error: cannot read '{name}'.") == "Error: cannot read '…'."


@pytest.mark.parametrize("name", ["lockoutState", "sha256", "Priv/Secret Key Handle", "cluster-coverage"])
def test_a_member_keeps_its_name(anonymizer, name):
    assert anonymizer.member(name) == name


@pytest.mark.parametrize("name", ["backup", "hsm-abcdefghijk", "10.1.2.3", "0x1a2b3c", "ann@example.com"])
def test_a_member_that_is_named_after_something_is_hidden(anonymizer, name):
    assert anonymizer.member(name) == "…"


def test_the_key_of_a_map_is_kept_only_if_it_is_ordinary(anonymizer):
    assert anonymizer.member("key-details", may_be_name=True) == "key-details"
    assert anonymizer.member("zyxcorp", may_be_name=True) == "…"
