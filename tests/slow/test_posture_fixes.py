"""`posture check` finds each weakness of a lab and its account, and prints a fix that works."""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from itertools import count
from pathlib import Path

import pytest
from support.forked_runs import ANY, Operator, data, hsmctl, own_lab, shell, start
from support.posture.weaknesses import UNMADE, WEAKNESSES, commands

from hsmctl.posture.rules.judge import EVERY_RULE

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("posture_fixes")]
UNINITIALIZED = EVERY_RULE["AV-10"].fix
MOST_STEPS = 8
NUMBERS = count()


@pytest.fixture(scope="module")
def names() -> Iterator[Mapping[str, str]]:
    """A lab; yields the ids that the words in capitals stand for."""
    with own_lab("--hsms 1 --azs 2 --seed-keys 2 --delay 0"):
        (cluster,) = json.loads(shell("aws cloudhsmv2 describe-clusters").stdout)["Clusters"]
        backup = json.loads(shell("aws cloudhsmv2 describe-backups").stdout)["Backups"][0]
        yield {
            "TRAIL": f"cloudtrail-{backup['BackupArn'].split(':')[4]}-us-east-1",
            "GROUP": cluster["SecurityGroup"],
            "TABLE": json.loads(shell("aws ec2 describe-route-tables").stdout)["RouteTables"][0]["RouteTableId"],
            "SUBNET": cluster["Hsms"][0]["SubnetId"],
            "HSM": cluster["Hsms"][0]["HsmId"],
            "CLUSTER": cluster["ClusterId"],
            "BACKUP": backup["BackupId"],
            "ARN": backup["BackupArn"],
        }


@pytest.fixture(scope="module")
def play_until(names: Mapping[str, str]) -> Callable[[str], None]:
    """Plays each weakness once, up to the given one. They build on each other, also if only some were chosen."""
    waiting = list(WEAKNESSES)

    def play(last_case: str) -> None:
        while last_case in waiting:
            make_and_fix(waiting.pop(0), names)

    return play


@pytest.mark.parametrize("case", WEAKNESSES)
def test_a_weakness_is_found_and_its_fix_works(case: str, play_until: Callable[[str], None]) -> None:
    play_until(case)


def make_and_fix(case: str, names: Mapping[str, str]) -> None:
    rule, weakness, ran = case.split()[0], WEAKNESSES[case], set()
    if case == "US-05":  # earlier cases may have added HSMs; users change only through a client that knows all
        ended = hsmctl("client fix app1", (0, 5), operator=Operator({}, confirms=True))
        assert ended.code == 0 or "nothing to fix" in ended.text
    run(filled(weakness.make, names))
    found = checked(rule)
    assert found["outcome"] != "kept"
    if weakness.undo:
        ran = follow(found, (0, 1))
        run(filled(weakness.undo, names))
    else:
        for _ in range(MOST_STEPS):
            ran |= follow(found)
            if (found := checked(rule))["outcome"] == "kept":
                break
        assert found["outcome"] == "kept", found
    assert weakness.commands <= ran


@pytest.mark.parametrize("rule", UNMADE)
def test_the_other_commands_run(rule: str, names: Mapping[str, str], play_until: Callable[[str], None]) -> None:
    play_until("LG-01 none")  # which creates the trail
    run(filled(UNMADE[rule], names), (0, 1))


def test_a_new_cluster_is_initialized() -> None:
    with own_lab("--empty --delay 0"):
        subnet = json.loads(shell("aws ec2 describe-subnets").stdout)["Subnets"][0]["SubnetId"]
        hsmctl(f"cluster create --subnet {subnet} --allow-single-az test")
        line = filled(UNINITIALIZED, {"CLUSTER": data("cluster list", "[0].cluster_id")})
        hsmctl(line.removeprefix("hsmctl "), operator=Operator({}, confirms=True))
        assert data("cluster list", "[0].state") == "initialized"


def checked(rule):
    return data(f"posture check --rule {rule}", "rules[0]", ANY)


def follow(found, codes=(0,)) -> set[str]:
    """Run the next steps of a rule, and for keys those that `key lint` then prints; returns the commands' names."""
    lines = list(dict.fromkeys(each["fix"] for each in found["observations"] if each["fix"]))
    for line in lines[:]:
        if line.startswith("hsmctl key lint"):
            steps = "; ".join(data(line.removeprefix("hsmctl "), "findings[].fix", (0, 1)))
            for step in re.findall(r"hsmctl (?:'[^']*'|[^,;#'])+", steps):
                run(chosen(step))
                lines.append(step)
        elif commands(line):
            run(chosen(line), codes)
    return commands("\n".join(lines))


def chosen(line: str) -> str:
    """The line with values for what only a person can choose."""
    if owner := re.search(r"(\w+) --key FILE", line):
        shell(f"umask 077; test -e {owner[1]}.pem || openssl genrsa -out {owner[1]}.pem 2048")
        line = filled(line, {"FILE": f"{owner[1]}.pem"})
    name = f"payments{next(NUMBERS)}"
    values = {"NAME": name, "NEW": name, "EMAIL": "ops@example.com", "REASON": "done", "MFA_KEY": "admin.pem"}
    values["WRAPPING_KEY"] = "kek"
    return filled(line, values)


def filled(line: str, names: Mapping[str, str]) -> str:
    for word, value in names.items():
        line = re.sub(rf"\b{word}\b", value, line)
    return line


def run(line: str, codes=(0,)) -> None:
    """Run a line as printed, and confirm it where it asks. Every user has the password of the admin."""
    if not line.startswith("hsmctl"):
        shell(line)
        return
    operator = Operator({"": Path("lab/secrets/admin").read_text().strip()}, confirms=True)
    for command in line.partition("  # ")[0].split(" && "):
        bundle = re.search(r"--bundle (\S+)", command)
        signed = start(approval(bundle[1])) if bundle else None
        try:
            hsmctl(command.removeprefix("hsmctl "), codes, operator=operator)
        finally:
            if bundle:
                Path(f"{bundle[1]}.ended").touch()
        assert not signed or signed().code == 0


def approval(bundle: str) -> Callable[[], int]:
    """The work of two approvers, who sign each request in the bundle until the command has ended."""
    users = data("user list", "users[?quorum=='enabled' && locked=='false'].name", (0, 1))[:2]
    signing = " && ".join(f"hsmctl quorum sign {bundle} --user {user} --key {user}.pem" for user in users)
    line = f"until [ -e {bundle}.ended ]; do grep -qsF 'signatures\": []' {bundle} && {signing}; sleep 0.2; done"
    return lambda: shell(line).returncode
