"""Faults are injected, the advice is followed, and the lab's true state is judged."""

from __future__ import annotations

from collections.abc import Sequence

from support.advice.follower import CHECKS, Follower
from support.advice.truth import Truth, rule_of_app1
from support.advice.two_clusters import TwoClusters
from support.forked_runs import shell
from support.lab.live_lab import until

from hsmctl.lab.faults.fault import KINDS, Family, Parameter

KEY = "db-kek-000"
NO_SINGLE_READING = "no-single-reading"
"""No fault of the lab: the host cannot read single HSMs, and a crypto user's keys cannot be listed."""
_NEW_KEY = "hsmctl key generate AES --label late --cluster orders --context prod"
_BEFORE = {
    "anchor-missing": "hsmctl mtls register own.pem --cluster orders --context prod",
    NO_SINGLE_READING: "hsmctl user create other_cu --role crypto-user --cluster orders --context prod",
}
_AFTER = {"replication-cut": _NEW_KEY, "replication-slow": _NEW_KEY}
"""What a fault needs to have an effect."""
_CHECKS = {
    "net-certificate": "net probe orders",
    "trail-denied": "timeline orders",
    "logs-denied": "timeline orders",
}
"""The further check that can see a fault."""


def follow_incident(lab: TwoClusters, faults: Sequence[str], side: int = -1) -> Follower:
    """The faults are on the second HSM of `orders`."""
    lab.restore()
    hsm_ids = [node["hsm_id"] for node in lab.nodes(lab.orders)]
    shell(
        "umask 077; openssl genrsa -out ops_cu.pem 2048"
        if "user-quorum" in faults
        else "cp lab/ca/customer-ca.pem own.pem"
    )
    for name in faults:
        _prepare(lab, _BEFORE.get(name))
        _inject(lab, name, hsm_ids[1])
        _prepare(lab, _AFTER.get(name))
    lab.skip(2 * 60)
    truth = Truth(lab)
    follower = Follower(lab, (*CHECKS, *(_CHECKS[name] for name in faults if name in _CHECKS)), side)
    follower.follow()
    assert list(truth.harm(follower.steps)) == [], f"{list(truth.harm(follower.steps))}\n{follower.transcript}"
    assert sum(" hsm add " in step for step in follower.steps) <= 1, follower.transcript
    if not follower.handed_on:
        remaining = list(truth.remaining_faults())
        assert not remaining, f"{remaining}\n{follower.transcript}"
    if not follower.changed_the_lab and all(name in KINDS and KINDS[name].family is Family.CLOUD for name in faults):
        lab.call("clear", fault_id=None)
        lab.is_fresh = True
    return follower


def _prepare(lab: TwoClusters, line: str | None) -> None:
    if line:
        ended = lab.run(line)
        assert ended.code in (0, 6), ended.text


def _inject(lab: TwoClusters, name: str, hsm_id: str) -> None:
    if name == NO_SINGLE_READING:
        python = lab.files.client / "home/bin/python3"
        python.parent.mkdir(exist_ok=True)
        python.write_text("#!/bin/sh\nexit 127\n")
        python.chmod(0o700)
        return
    if name == "net-group":  # the groups of this lab have only real rules
        rule = rule_of_app1(lab)
        options = f"--group-id {rule.group} --protocol tcp --port {rule.ports} --cidr {rule.peer}"
        shell(f"aws ec2 revoke-security-group-ingress {options} --profile prod")
        return
    values = {Parameter.HSM: hsm_id, Parameter.KEY: KEY}
    if name == "replication-slow":
        values[Parameter.SECONDS] = 2  # copies take real time, which the clock does not skip
    lab.inject(name, **{parameter: values[parameter] for parameter in KINDS[name].takes if parameter in values})
    if name in ("hsm-replaced", "hsm-moved"):
        until(lambda: [node["state"] for node in lab.nodes(lab.orders)] == ["running", "running"])
