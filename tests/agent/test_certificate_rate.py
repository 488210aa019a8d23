"""Reading certificates from a library that answers only some reads in a second, as CloudHSM's does."""

import ctypes

import pytest
from support.token.softhsm_token import MODULE

from hsmctl.agent.ckr import DirectCalls, Refused
from hsmctl.agent.object_reader import ObjectReader

CERTIFICATE = {0x000: bytes(ctypes.c_ulong(1)), 0x003: b"www", 0x102: b"\1", 0x011: b"c" * 3000}


class Throttled:
    """C_GetAttributeValue of a token with certificates."""

    def __init__(self, rate: int, refusal: int) -> None:
        self.rate, self.refusal, self.now, self.reads = rate, refusal, 0.0, []

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def __call__(self, _session, _handle, template, count) -> int:
        refuses = sum(at > self.now - 1 for at in self.reads) >= self.rate
        self.reads += [self.now] * (not refuses)
        for at in range(0, 3 * count, 3):
            if refuses or (value := CERTIFICATE.get(template[at])) is None:
                template[at + 2] = -1
            else:
                ctypes.memmove(template[at + 1], value, len(value))
                template[at + 2] = len(value)
        return self.refusal if refuses else 0x12 * any(code not in CERTIFICATE for code in template[::3])


@pytest.mark.parametrize("refusal", [0x06, 0x30])
def test_a_full_certificate_storage_is_listed_with_two_reads_for_each(refusal):
    token = Throttled(10, refusal)
    listed = ObjectReader(token, 1, token.sleep).page(list(range(60)))
    assert all(each["label"] == b"www".hex() and each["material"] for each in listed)
    assert len(token.reads) == 120
    assert token.now < 15


def test_a_search_for_certificates_needs_one_read_for_each():
    token = Throttled(10, 0x30)
    listed = ObjectReader(token, 1, token.sleep, only_certificates=True).page(list(range(60)))
    assert len(token.reads) == 60
    assert listed == ObjectReader(token, 1, token.sleep).page(list(range(60)))


def test_a_throttled_search_is_repeated():
    answers = [0, 0x06]

    def find_nothing(_session, _page, _size, count):
        ctypes.cast(count, ctypes.POINTER(ctypes.c_ulong))[0] = 0
        return 0

    library = DirectCalls(str(MODULE))
    library.functions = {
        "C_FindObjectsInit": lambda *_: answers.pop(),
        "C_FindObjects": find_nothing,
        "C_FindObjectsFinal": lambda *_: 0,
    }
    assert library.find(1, {}) == []


def test_a_read_that_never_works_is_an_error_and_no_empty_value():
    token = Throttled(0, 0x30)
    with pytest.raises(Refused, match="DEVICE_ERROR"):
        ObjectReader(token, 1, token.sleep).attributes(1, [0x011])


def test_unreadable_objects_cost_only_themselves_and_few_pauses():
    token = Throttled(100, 0x06)

    def refuse_odd_handles(session, handle, template, count):
        return 0x06 if handle % 2 else token(session, handle, template, count)

    listed = ObjectReader(refuse_odd_handles, 1, token.sleep).readable_page(list(range(40)))
    assert [key.get("unreadable") for key in listed] == [None, "CKR_FUNCTION_FAILED"] * 20
    assert token.now < 10


def test_a_failing_device_is_no_unreadable_object():
    token = Throttled(0, 0x30)
    with pytest.raises(Refused, match="DEVICE_ERROR"):
        ObjectReader(token, 1, token.sleep).readable_page([1])
