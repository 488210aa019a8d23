"""Tests log levels, and that secrets are removed from log records."""

import io
import logging
from collections.abc import Iterator

import pytest

from hsmctl.base.redaction import redacted
from hsmctl.base.secret import Secret
from hsmctl.cli.logs import RedactingFormatter, configure

KEY = "-----BEGIN EC PRIVATE KEY-----\nMHcCAQEEI\n-----END EC PRIVATE KEY-----"


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    """Removes the log handler of hsmctl after the test."""
    yield
    root = logging.getLogger()
    for handler in [each for each in root.handlers if isinstance(each.formatter, RedactingFormatter)]:
        root.removeHandler(handler)
    logging.getLogger("hsmctl").setLevel(logging.NOTSET)


def said(verbosity: int) -> list[str]:
    stream = io.StringIO()
    configure(verbosity, stream)
    for name in ("hsmctl.services", "botocore"):
        for level in (logging.DEBUG, logging.INFO, logging.WARNING):
            logging.getLogger(name).log(level, "said")
    return stream.getvalue().splitlines()


def test_verbosity_changes_the_level_of_hsmctl_and_not_of_libraries() -> None:
    ours, theirs = ["WARNING hsmctl.services: said"], ["WARNING botocore: said"]
    assert said(0) == [*ours, *theirs]
    assert said(1) == ["INFO hsmctl.services: said", *ours, *theirs]
    assert said(2) == said(5) == ["DEBUG hsmctl.services: said", "INFO hsmctl.services: said", *ours, *theirs]


def test_a_full_connection_pool_is_no_warning() -> None:
    stream = io.StringIO()
    configure(0, stream)
    logging.getLogger("urllib3.connectionpool").warning("Connection pool is full")
    assert stream.getvalue() == ""


def test_configuring_twice_writes_each_record_once() -> None:
    first = io.StringIO()
    configure(0, first)
    assert len(said(0)) == 2
    assert first.getvalue() == ""


def test_secrets_are_removed_from_messages_and_tracebacks() -> None:
    secret = Secret("correct horse")
    stream = io.StringIO()
    configure(0, stream)
    try:
        int(secret.reveal())
    except ValueError:
        logging.getLogger("hsmctl").warning("login %s", secret.reveal(), exc_info=True)
    assert "correct horse" not in stream.getvalue()
    assert "base 10: '•••'" in stream.getvalue()


@pytest.mark.parametrize(
    ("text", "safe"),
    [
        (f"key {KEY} end", "key -----BEGIN EC PRIVATE KEY----- ••• end"),
        ("torn -----BEGIN PRIVATE KEY-----\nMHcC", "torn -----BEGIN PRIVATE KEY----- •••"),
        ("password=hunter2, user=ops", "password=•••, user=ops"),
        ("{'pin': '12 34', 'n': 1}", "{'pin': •••, 'n': 1}"),
        ("PIN = hunter2", "PIN = •••"),
        ('{"SecretAccessKey": "wJalr"}', '{"SecretAccessKey": •••}'),
        ("aws_session_token=abc", "aws_session_token=•••"),
        ("spinning: fast; a certificate hides nothing", "spinning: fast; a certificate hides nothing"),
    ],
)
def test_values_after_names_of_secrets_are_removed(text: str, safe: str) -> None:
    assert redacted(text) == safe
