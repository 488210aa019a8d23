"""Tests that profiles are found exactly where AWS's SDK finds them."""

from pathlib import Path

import pytest
from botocore.exceptions import ConfigParseError
from botocore.session import Session

from hsmctl.aws.errors import aws_errors
from hsmctl.base.aws_profiles import aws_profiles
from hsmctl.base.errors import UsageError

GOOD = b"""[default]
region = us-east-1
[profile prod]
s3 =
  addressing_style = path
[profile "two words"]
[stage]
[sso-session x]
"""


@pytest.fixture
def session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Session:
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    return Session()


def environ(folder: Path) -> dict[str, str]:
    return {"AWS_CONFIG_FILE": str(folder / "config"), "AWS_SHARED_CREDENTIALS_FILE": str(folder / "credentials")}


def test_profiles_are_those_of_the_sdk(tmp_path: Path, session: Session) -> None:
    (tmp_path / "config").write_bytes(GOOD)
    (tmp_path / "credentials").write_bytes(b"[ops]\naws_access_key_id = x\n")
    assert aws_profiles(environ(tmp_path)) == set(session.available_profiles) == {"default", "prod", "two words", "ops"}


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"\xef\xbb\xbf" + GOOD, "byte-order mark"),
        (GOOD.decode().encode("utf-16"), "byte-order mark"),
        (b"region = x\n", "no section headers"),
        (GOOD + GOOD, "line 9: section 'default' already exists"),
    ],
    ids=["mark", "utf-16", "no section", "twice"],
)
def test_a_file_that_the_sdk_cannot_read_is_refused_in_the_same_words(
    tmp_path: Path, session: Session, data: bytes, why: str
) -> None:
    (tmp_path / "config").write_bytes(data)
    with pytest.raises(UsageError, match=why) as ours:
        aws_profiles(environ(tmp_path))
    with pytest.raises(UsageError) as theirs, aws_errors("list clusters"):
        session.get_scoped_config()
    assert isinstance(theirs.value.__cause__, ConfigParseError)
    assert (str(ours.value), ours.value.hint) == (str(theirs.value), theirs.value.hint)
