"""Tests that throttled changes are repeated and counted, and other changes are not."""

from collections.abc import Iterator

import pytest
from botocore.exceptions import ClientError

from hsmctl.aws.errors import aws_errors
from hsmctl.aws.session import TRIES, ThrottlingRetry
from hsmctl.base.errors import Conflict, Unreachable


class Service:
    """A client that fails with these codes, one after the other, and then succeeds."""

    def __init__(self, *codes: str) -> None:
        self._codes: Iterator[str] = iter(codes)
        self.calls = 0

    def create_hsm(self, **_: object) -> str:
        self.calls += 1
        code = next(self._codes, None)
        if code:
            answer = {"Error": {"Code": code, "Message": "Rate exceeded"}, "ResponseMetadata": {"HTTPStatusCode": 400}}
            raise ClientError(answer, "CreateHsm")  # type: ignore[arg-type]
        return "made"


def test_a_throttled_change_is_repeated_after_longer_pauses() -> None:
    service, pauses = Service("ThrottlingException", "Throttling", "RequestLimitExceeded"), list[float]()
    assert ThrottlingRetry(service, pauses.append).create_hsm(ClusterId="c") == "made"
    assert (service.calls, pauses) == (4, [0.5, 1.0, 2.0])


def test_after_the_last_try_the_error_counts_the_tries() -> None:
    service = Service(*["ThrottlingException"] * 9)
    with pytest.raises(Unreachable, match=f"after {TRIES} tries"), aws_errors("cloudhsm:CreateHsm"):
        ThrottlingRetry(service, lambda _: None).create_hsm()
    assert service.calls == TRIES


@pytest.mark.parametrize(
    ("code", "error"),
    [("CloudHsmInternalFailureException", Unreachable), ("CloudHsmInvalidRequestException", Conflict)],
)
def test_other_errors_are_not_repeated(code: str, error: type[Exception]) -> None:
    service = Service(code)
    with pytest.raises(error), aws_errors("cloudhsm:CreateHsm"):
        ThrottlingRetry(service, lambda _: None).create_hsm()
    assert service.calls == 1
