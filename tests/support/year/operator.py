"""The operator of a year: routine jobs, and pasting what an alarm prints."""

from __future__ import annotations

import re

from support.model.timeline import MINUTE

_NEXT = re.compile(r"(?im)^\s*(?:next|hint):.*?hsmctl (.+?)(?: reports\b.*)?$")
_OWN_OPTIONS = re.compile(r" --(?:context|region) \S+")
_OUTSIDE_THE_MODEL = re.compile(r"net |sync evidence|config set|sync dismiss|timeline|backup |recovery ")
"""This operator asks nobody, and does not settle for less."""
_CONFIRMED = re.compile(r"hsm (add|remove|replace)|cluster scale|user (repair|delete)|operation resume")
_MOST_STEPS = 8


def change(year, cluster, line):
    return year.operate(f"{line} --confirm {cluster.cluster_id[-6:]}")


def replace_hsm(year, cluster):
    return [f"hsm replace {year.chance.choice(list(cluster.hsms))} --cluster {cluster.name} --update-clients"]


def grow_and_shrink(year, cluster):
    sizes = (len(cluster.hsms) + 1, len(cluster.hsms))
    return [f"cluster scale {cluster.name} --to {size} --update-clients" for size in sizes]


def admin_comes_and_goes(year, cluster):
    name = f"admin{year.now:.0f}"
    return [
        f"user create {name} {cluster.name} --role admin --sink secretsmanager:hsm/{name}",
        f"user delete {name} {cluster.name}",
    ]


def configure_hosts(year, cluster):
    return [f"client configure --all --cluster {cluster.name}"]


JOBS = (replace_hsm, grow_and_shrink, admin_comes_and_goes, configure_hosts)


def paste_advice(year, cluster, machine):
    """Run the printed commands until `status` passes or has no new one. Return what the last of them printed."""
    taken = []
    printed = ""
    failure = ""
    for _ in range(_MOST_STEPS):
        status = machine.run(f"status {cluster.name}")
        if status.code == 0:
            break
        year.judge.note_trouble(cluster)
        commands = [_OWN_OPTIONS.sub("", command) for command in _NEXT.findall(failure + status.out)]
        commands = [command for command in commands if not _OUTSIDE_THE_MODEL.match(command)]
        fresh = [command for command in commands if command not in taken[-2:] and taken.count(command) < 2]
        if not fresh:
            break
        taken.append(fresh[0])
        line = re.sub(r" REASON\b", " accepted", fresh[0]) if "last-copy" not in fresh[0] else "status"
        if _CONFIRMED.match(line):
            line += f" --confirm {cluster.cluster_id[-6:]}"
        ran = year.operate(line, machine)
        year.events["pasted commands"] += 1
        year.judge.note_trouble(cluster)
        failure = ran.out + ran.err if ran.code else ""
        if _CONFIRMED.match(line):
            printed = ran.out + ran.err
        year.wait(MINUTE)
    return printed + status.out
