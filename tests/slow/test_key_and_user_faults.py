"""Each key and user fault is one problem in every command, its steps work as printed, and a repair clears it."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.forked_runs import ANY, Operator, data, hsmctl, own_lab, shell

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("key_and_user_faults")]
KEY = "pin-block-004"
KEY_FAULTS = ("key-missing", "key-sole", "key-different", "key-attribute")
USER_FAULTS = {
    "user-missing": "spare_cu",
    "user-locked": "ops_cu",
    "user-role": "spare_cu",
    "user-password": "ops_cu",
    "user-mfa": "spare_cu",
    "user-quorum": "alice",
}
"""The user of each fault; ops_cu is the one that lists the keys."""


@pytest.fixture(scope="class")
def hsms() -> Iterator[list[str]]:
    """Give each class a lab: after key faults the counts keep changing, and cannot show that a user has no keys."""
    with own_lab("--hsms 3 --azs 3 --delay 0 --seed-keys 8"):
        hsmctl("--lab sync check")
        yield hsmctl("--lab hsm list -o name").out.split()


@pytest.fixture(scope="class")
def _more_users(hsms: list[str]) -> None:
    hsmctl("--lab user create spare_cu --role crypto-user", operator=operator())
    hsmctl("--lab user create alice --role admin", operator=operator())
    shell("umask 077; openssl genrsa -out alice.pem 2048")
    hsmctl("--lab sync check")


@pytest.fixture(autouse=True)
def _no_fault_is_left(hsms: list[str]) -> Iterator[None]:
    yield
    hsmctl("lab fault clear --all")


def operator() -> Operator:
    """Gives every new user the password of ops_cu."""
    admin, user = (Path("lab/secrets", name).read_text().strip() for name in ("admin", "ops_cu"))
    return Operator({"of admin": admin, "": user}, confirms=True)


def others() -> dict[str, list[str]]:
    """The problems with keys and users that each other command shows."""
    findings = data("--lab status", "clusters[0].findings[?topic=='keys' || topic=='users']", ANY)
    posture = data("--lab posture check --rule AV-03 --rule US-05", "rules[].observations[]", ANY)
    return {
        "status": [each["says"] for each in findings if each["severity"] != "ok"],
        "posture": [*{each["says"] for each in posture if each["outcome"] in ("broken", "unknown")}],
    }


def the_problem() -> dict[str, Any]:
    (found,) = data("--lab sync check", "findings", (1, 6))
    shown = others()
    if "was refused" in found["headline"]:
        hsmctl("--lab posture check --rule AV-03", (1, 6))  # nobody can list the keys now, so it must not pass
    assert shown == {"status": [found["headline"]], "posture": [found["headline"]]}
    assert found["headline"] in hsmctl("--lab status -o nagios", (1, 2, 3)).out
    assert found["headline"] in hsmctl("--lab sync watch --via login --count 1 --timeout 60s", (1, 6)).out
    assert (bool(found["since"]), bool(found["effect"])) == (True, True)
    return found


def run(step: dict[str, Any], codes: tuple[int, ...] = (0,)) -> None:
    hsmctl(step["command"].removeprefix("hsmctl "), codes, operator=operator())


def assert_green() -> None:
    """`sync check` comes last, so the repair itself must have cleared the problem."""
    assert others() == {"status": [], "posture": []}
    for command in ("status", "status -o nagios", "user list", "sync check", "sync check --via lab-node"):
        hsmctl(f"--lab {command}")


class TestKeyFaults:
    @pytest.mark.parametrize("fault", KEY_FAULTS)
    def test_fault_is_found_and_cleared(self, fault: str, hsms: list[str]) -> None:
        hsmctl(f"lab fault inject {fault} --hsm {hsms[1]} --key {KEY}")
        (oracle,) = data("--lab sync check --via lab-node", "differences[].cells", (1,))
        assert len(others()["status"]) == 1
        found = the_problem()
        # Two HSMs are only candidates if their gaps began in different minutes, as after the previous test.
        named = found["hsms"] or (found["candidates"] if fault == "key-sole" else [])
        lacking = sorted(hsm for hsm, cell in oracle.items() if cell == "missing")
        assert sorted(named) == (lacking or [hsms[1]])  # the reading above has shown which HSM differs
        steps = {each["action"]: each for each in found["next_steps"]}
        if "repair" in steps:
            run(steps["repair"])
        else:
            run(steps["hold"])
            run(steps.get("wait") or steps["check"], (1,))
            run(steps["evidence"])
            assert not any(name in Path("case.json").read_text() for name in (KEY, "ops_cu", "app1"))
            Path("case.json").unlink()
            hsmctl("lab fault clear --all")
        hsmctl("--lab sync check")
        (release,) = data("--lab status", "clusters[0].findings[?cause=='held'].next_steps[]", (1,))
        run(release)
        assert_green()


@pytest.mark.usefixtures("_more_users")
class TestUserFaults:
    @pytest.mark.parametrize(
        ("fault", "repaired"), [*((fault, False) for fault in USER_FAULTS), ("user-password", True)]
    )
    def test_fault_is_found_and_cleared(self, fault: str, hsms: list[str], *, repaired: bool) -> None:
        hsmctl(f"lab fault inject {fault} --hsm {hsms[1]} --user {USER_FAULTS[fault]}")
        found = the_problem()
        assert found["hsms"] == ([hsms[1]] if fault == "user-missing" else [])
        if repaired:  # only the operator can know that the stored one is current
            hsmctl("--lab user change-password ops_cu --sink file:lab/secrets/ops_cu", operator=operator())
            run(found["next_steps"][-1])
        else:
            hsmctl("lab fault clear --all")
        assert_green()
