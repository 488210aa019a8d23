"""On a real terminal, `f` and confirmations alone lead from a red lab to a healthy one."""

import json
import re
import time
from itertools import pairwise

import boto3
import pytest
from support.advice.truth import group_rules, keys_of_hsm
from support.screens.real_terminal import real_terminal

from hsmctl.lab.folder import LabFolder

pytestmark = pytest.mark.slow

_LONGEST_SECONDS = 600
"""For a busy machine. It is less than the 15 minutes for which a key that went missing just now is waited for."""
_ROW = re.compile(r"││ ([✓●○–]) (\d)  (Block|Wait|Create|Write|Check) ")
_WINDOW = re.compile(r"esc (cancel|close)")


def test_the_demo_goes_from_red_to_green():
    with real_terminal() as terminal:
        _start_lab(terminal)
        terminal.sees("NOT IN SYNC", "db-kek-000", "f +(Replace hsm|Find the faulty)", seconds=300)
        files, before = _lab(terminal)
        (faulty,) = (node["hsm_id"] for node in before["nodes"] if node["faults"])
        assert not _missing_key(files, faulty)
        key = set().union(*(_missing_key(files, node["hsm_id"]) for node in before["nodes"]))
        assert key

        terminal.press("Enter")
        terminal.sees("Repair of db-kek-000")

        screens = _follow(terminal, until="✓ no problems")

        terminal.sees("Repaired db-kek-000 in ")
        assert not _ROW.findall(terminal.text)
        _assert_one_calm_list(screens)
        _, after = _lab(terminal)
        assert not any(node["faults"] for node in after["nodes"])
        assert not any("an HSM has fewer keys" in screen for screen in screens)
        assert sorted(node["zone"] for node in after["nodes"]) == sorted(node["zone"] for node in before["nodes"])
        assert {node["hsm_id"] for node in before["nodes"]} - {node["hsm_id"] for node in after["nodes"]} == {faulty}
        configuration = (files.client / "opt/cloudhsm/etc/cloudhsm-cli.cfg").read_text()
        for node in after["nodes"]:
            assert _missing_key(files, node["hsm_id"]) == key
            assert f'"{node["address"]}"' in configuration
        assert not list(terminal.home.rglob("holds/cluster-*"))


def test_a_missing_key_is_repaired_beside_a_key_store(monkeypatch):
    """Nobody can list the keys of KMS, so there is no proof, and the operator must accept the risk."""
    with real_terminal() as terminal:
        terminal.run("lab", "up", "--demo", "--workload", "--key-changes", "1", "--seed-keys", "1", "--delay", "0")
        _, before = _lab(terminal)
        for name, options in (("HSMCTL_CONFIG", ()), ("AWS_CONFIG_FILE", ("--aws-profile",))):
            (terminal.home / name).write_text(terminal.run("lab", "context", "prod", *options))
            terminal.environment[name] = str(terminal.home / name)
        terminal.environment.update(HSMCTL_CONTEXT="prod", AWS_ENDPOINT_URL=before["endpoint_url"])
        terminal.run("kms", "store", "create", "orders")
        terminal.run("kms", "store", "connect", "orders")
        arn = re.search(r"arn:aws:kms:\S+", terminal.run("kms", "key", "create", "orders"))[0]
        monkeypatch.setenv("AWS_CONFIG_FILE", terminal.environment["AWS_CONFIG_FILE"])
        kms = boto3.Session(profile_name="prod").client("kms", endpoint_url=before["endpoint_url"])
        sealed = kms.encrypt(KeyId=arn, Plaintext=b"an invoice")["CiphertextBlob"]
        faulty = before["nodes"][1]["hsm_id"]
        terminal.run(
            "lab", "fault", "inject", "key-missing", "--hsm", faulty, "--key", "db-kek-000", "--seconds", "1200"
        )
        terminal.open("ui")
        terminal.sees("NOT IN SYNC", "db-kek-000", "f +(Replace hsm|Find the faulty)", seconds=300)

        overrides = ("--allow-unequal", "it lacks a key", "--allow-last-copy", "accepted")
        terminal.run("hsm", "replace", faulty, *overrides, "--update-clients", "--confirm", before["clusters"][0][-6:])
        _follow(terminal, until="✓ no problems")

        _, after = _lab(terminal)
        assert len({node["hsm_id"] for node in after["nodes"]} - {faulty}) == len(after["nodes"]) == 3
        assert kms.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"an invoice"


def test_a_blocked_client_goes_to_green():
    with real_terminal() as terminal:
        _start_lab(terminal, "Down")
        terminal.sees("BLOCKED", "× Network", "app1 cannot reach", seconds=300)
        files, _ = _lab(terminal)
        assert not files.group_rules.exists()

        _follow(terminal, until="✓ (ALLOWED|REACHED)")  # the step after the repair is the test
        _press_past_a_late_plan(terminal, "c", until="✓ REACHED")
        _press_past_a_late_plan(terminal, "1", until="Key sync")
        _follow(terminal, until="✓ HEALTHY")

        terminal.sees("✓ Network", r"✓ app1[^│]*3/3 reached")
        new_rules = group_rules(files)
        assert {rule.ports for rule in new_rules} == {"2223-2225"}
        assert all(rule.peer.startswith("sg-") or rule.peer.endswith("/32") for rule in new_rules)


def _assert_one_calm_list(screens):
    """The count of problems never rises, nothing is unknown, and the running plan keeps its rows and their ticks."""
    lists = []
    for screen in screens:
        header, _, _, _, verdict, *_ = lines = screen.splitlines()
        assert not re.search(r"\d\d? problems|\? 1 problem", header), screen
        assert "UNKNOWN" not in verdict, screen
        assert "─ Key matrix" not in screen, screen
        rows = [row.groups() for line in lines if (row := _ROW.search(line))]
        if "Repair of db-kek-000" in screen and "^x Stop change" in screen and rows and not _WINDOW.search(screen):
            lists.append(rows)
    assert len({tuple((number, word) for _, number, word in rows) for rows in lists}) == 1
    ticks = [{number for sign, number, _ in rows if sign == "✓"} for rows in lists]
    assert all(before <= after for before, after in pairwise(ticks))
    assert {"1", "2", "3"} <= ticks[-1]
    assert any("● running" in screen for screen in screens)


def _start_lab(terminal, *keys):
    terminal.open("ui")
    terminal.sees("L +Try the lab")
    terminal.press("L")
    terminal.sees("enter +Start the lab")
    terminal.press(*keys, "Enter")


def _lab(terminal):
    status = json.loads(terminal.run("lab", "status", "-o", "json", "--query", "@"))
    return LabFolder(terminal.home / status["folder"]), status


def _missing_key(files, hsm_id):
    return {value for label, value, _ in keys_of_hsm(files, hsm_id) if label == b"db-kek-000"}


def _press_past_a_late_plan(terminal, key, until):
    """The plan of an `f` too many may open only now, and take the key."""
    terminal.press(key)
    if _WINDOW.search(terminal.sees(f"{until}|{_WINDOW.pattern}")):
        _close_window(terminal)
        terminal.press(key)
    terminal.sees(until)


def _close_window(terminal):
    """A form that has taken a key needs escape three times: for its list, for a warning, and to close."""
    for _ in range(3):
        terminal.press("Escape")
        deadline = time.monotonic() + 15
        while time.monotonic() < deadline:
            if not _WINDOW.search(terminal.text):
                return
            time.sleep(0.2)
    raise AssertionError(f"the window stays open:\n{terminal.text}")


def _follow(terminal, until):
    """Press `f` and confirm what it opens, without thinking, until this pattern appears. Returns the screens."""
    deadline = time.monotonic() + _LONGEST_SECONDS
    screens = []
    while not re.search(until, screen := terminal.text):
        assert time.monotonic() < deadline, screen
        assert "Resume the operation" not in screen, screen  # its message says why a step has failed
        screens.append(screen)
        if not _WINDOW.search(screen):
            terminal.press("f")
        elif word := re.search(r"Type (\S+) to confirm", screen):
            terminal.press("C-u")
            terminal.type(word[1])
            terminal.press("C-j")
        elif "^j" in screen:
            terminal.press("C-j")
        elif "r check again" in screen:
            terminal.press("C-r")
        for _ in range(4):
            time.sleep(0.5)
            screens.append(terminal.text)
    if _WINDOW.search(screen):  # the last f was one too many
        _close_window(terminal)
    return screens
