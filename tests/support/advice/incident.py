"""Faults are injected, the advice is followed, and the lab's true state is judged."""

import json
from collections.abc import Sequence

from support.advice.application import KEY, Application
from support.advice.follower import CHECKS, Follower
from support.advice.scenes import NO_SINGLE_READING, SCENES, STRICT_CLIENTS, Scene
from support.advice.truth import Truth, rule_of_app1
from support.advice.two_clusters import TwoClusters
from support.forked_runs import shell
from support.lab.live_lab import until

from hsmctl.lab.faults.fault import KINDS, Family, Parameter


def follow_incident(lab: TwoClusters, faults: Sequence[str], side: int = -1, *, notes_causes: bool = False) -> Follower:
    """The faults are on the second HSM of `orders`."""
    lab.restore()
    application = Application(lab)
    hsm_ids = [node["hsm_id"] for node in lab.nodes(lab.orders)]
    shell("cp lab/ca/customer-ca.pem own.pem")
    scenes = [SCENES.get(name, Scene()) for name in faults]
    for name, scene in zip(faults, scenes, strict=True):
        lab.add_settings(scene.settings)
        _prepare(lab, scene.before)
        _inject(lab, name, hsm_ids[1])
        _prepare(lab, scene.after)
    lab.skip(60 * max(scene.minutes for scene in scenes))
    truth = Truth(lab)
    follower = Follower(
        lab, (*CHECKS, *(scene.check for scene in scenes if scene.check)), side, notes_causes=notes_causes
    )
    follower.follow(scenes[0].opening)
    assert list(truth.harm(follower.steps)) == [], f"{list(truth.harm(follower.steps))}\n{follower.transcript}"
    assert sum(" hsm add " in step for step in follower.steps) <= 1, follower.transcript
    failed_orders = sum(scene.failed_orders for scene in scenes)
    assert sum(" --repair " in step for step in follower.steps) <= 1 + failed_orders, follower.transcript
    drill_count = follower.transcript.count("$ hsmctl backup drill")  # each has an HSM in a temporary cluster
    assert follower.transcript.count("calling CreateHsm") <= max(1, drill_count) + failed_orders, follower.transcript
    if follower.waits_beside_kept_hsm:
        assert application.can_start(), follower.transcript
    elif not follower.handed_on:
        remaining = list(truth.remaining_faults())
        assert not remaining, f"{remaining}\n{follower.transcript}"
        assert application.can_start(), follower.transcript
    is_changed = follower.changed_the_lab or any(scene.before for scene in scenes)
    if not is_changed and all(name in KINDS and KINDS[name].family is Family.CLOUD for name in faults):
        lab.call("clear", fault_id=None)
        lab.is_fresh = True
    return follower


def _prepare(lab: TwoClusters, templates: Sequence[str]) -> None:
    for template in templates:
        line = template.format(billing=lab.billing, subnet=lab.subnet)
        if line.startswith("hsmctl "):
            ended = lab.run(f"{line} --context prod")
            assert ended.code in (0, 6), ended.text
        else:
            shell(line)


def _inject(lab: TwoClusters, name: str, hsm_id: str) -> None:
    if name == NO_SINGLE_READING:
        python = lab.files.client / "home/bin/python3"
        python.parent.mkdir(exist_ok=True)
        python.write_text("#!/bin/sh\nexit 127\n")
        python.chmod(0o700)
        return
    if name in STRICT_CLIENTS:
        (lab.files.client / "opt/cloudhsm/etc/lab.json").write_text(json.dumps(STRICT_CLIENTS[name]))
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
    if name == "hsm-maintenance":
        lab.skip(60)
    if name in ("hsm-replaced", "hsm-moved", "hsm-maintenance"):
        until(lambda: [node["state"] for node in lab.nodes(lab.orders)] == ["running", "running"])
