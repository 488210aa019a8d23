"""The steps that `sync check` prints for a missing key lead from the alarm to a passed check."""

import re
from collections.abc import Iterator

import pytest
from support.forked_runs import Operator, data, hsmctl
from support.lab.rehearsal import rehearsal

KEY = "db-kek-000"
CONFIRMING = Operator({}, confirms=True)


@pytest.fixture
def hsms() -> Iterator[list[str]]:
    with rehearsal("--hsms 2 --seed-keys 1"):
        yield data("hsm list", "[].hsm_id")


def printed_commands(text: str) -> dict[str, str]:
    """The commands of the next steps, by their titles."""
    return dict(re.findall(r"(?m)^(?:  Next)? *(\S.*?): hsmctl (.+)$", text))


def lacking() -> list[str]:
    nodes = data("lab status", "nodes")
    return sorted(node["hsm_id"] for node in nodes if "key-missing" in node["faults"])


@pytest.mark.slow
def test_from_the_alarm_to_a_passed_check(hsms):
    """By default, tests/recorded/test_manual_on_aws.py takes these steps as the manual prints them."""
    good, faulty = hsms
    hsmctl(f"lab fault inject key-missing --hsm {faulty} --key {KEY}")
    alarm = hsmctl("sync check", (1,)).out
    assert all(words in alarm for words in ("AWS does not prescribe", "billed by the hour", "lacks it too"))
    steps = printed_commands(alarm)
    assert not any(good in command for command in steps.values())
    refusal = hsmctl(f"sync repair {KEY} --set wrap=true", (5,)).err
    assert printed_commands(refusal).items() >= steps.items()

    hsmctl(steps["Block deletions"])
    hsmctl(steps[f"Or replace {faulty}: first add 1 HSM"], operator=CONFIRMING)
    (new,) = set(data("hsm list", "[].hsm_id")) - set(hsms)
    verified = hsmctl(steps["Check that the new HSM has the key"], (1,))
    assert not any(new in line for line in verified.out.splitlines() if "missing" in line)
    hsmctl(steps["Then release the hold"])
    hsmctl(steps[f"Remove {faulty}"], operator=CONFIRMING)
    hsmctl(steps["Check the repaired cluster"])
    assert set(data("hsm list", "[].hsm_id")) == {good, new}
    assert lacking() == []


def test_a_new_hsm_from_the_faulty_one_is_seen_to_lack_the_key_too(hsms):
    _, faulty = hsms
    fault = data(f"lab fault inject key-missing --hsm {faulty} --key {KEY}", "fault_id")
    hsmctl(f"lab fault inject clone-source --hsm {faulty}")
    steps = printed_commands(hsmctl("sync check", (1,)).out)
    hsmctl(steps[f"Or replace {faulty}: first add 1 HSM"], operator=CONFIRMING)
    (new,) = set(data("hsm list", "[].hsm_id")) - set(hsms)
    assert lacking() == sorted((faulty, new))
    verified = hsmctl(steps["Check that the new HSM has the key"], (1,))
    assert any(new in line for line in verified.out.splitlines() if KEY in line), verified.text
    hsmctl(f"lab fault clear {fault}")
    hsmctl(steps["Check the repaired cluster"])
