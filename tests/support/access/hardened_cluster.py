"""Follows the manual on the hardened cluster of a rehearsal. Call `approvers` for the signatures."""

import os

from support.forked_runs import Operator, data, hsmctl
from support.lab.rehearsal import Rehearsal
from support.manual_page import ManualPage

OPERATOR = Operator({"": "typed at the terminal"}, confirms=True)
"""Every password that is not stored is the same."""


def hardening_page(lab: Rehearsal, first_step: str = "") -> ManualPage:
    """Return the page, from the first command that has this text. The hosts' files are in the lab's folder."""
    os.umask(0o077)
    page = ManualPage("hardening", lab, lab.config.name, OPERATOR)
    page.replacements["/etc/hsm"] = str(lab.folder)
    page.leave_out("quorum sign")  # `approvers` signs
    while first_step not in page.steps[0].text:
        del page.steps[0]
    return page


def create_keys_to_wrap() -> None:
    """Create the keys that the page's last procedure assumes."""
    hsmctl("key generate AES --label archive-kek --for kek")
    hsmctl("key generate AES --label records --for data --extractable")


def assert_hardened(cluster: str = "lab") -> None:
    """Every host connects, and the audit's rules about admins, quorums and mutual TLS pass."""
    hsmctl(f"client check --cluster {cluster}")
    rules = " ".join(f"--rule {rule}" for rule in ("US-01", "US-02", "US-03", "US-04", "US-05", "CR-05"))
    assert set(data(f"posture check {cluster} {rules}", "rules[].outcome")) == {"kept"}
