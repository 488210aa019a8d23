"""Changes are killed with SIGKILL, and so are their resumes; each must happen exactly once.

A process dies right before or after a record of the journal, or up to 0.2 s later. A purchase that was killed before
its request waits 90 s when it is resumed. --seed chooses other moments, and --scale adds rounds.
"""

import json
import math
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from pathlib import Path
from random import Random

import pytest
from slow.interruptions import around_journal_records, die
from slow.scratch_host import on_scratch_host
from support.forked_runs import ANY, CLIENT, KILLED, Operator, data, hsmctl, own_lab, require, shell

pytestmark = [pytest.mark.slow, pytest.mark.release(share=1)]
type Change = tuple[str, str, str]
"""A command line; a command that shows its result; a JMESPath expression that must then be true."""
UNEQUAL = "--allow-unequal test"


def hsms(cluster: str) -> Iterator[Change]:
    def active(number: int) -> tuple[str, str]:
        return "cluster list", f"[0].[hsms_active, hsms_total] == `[{number}, {number}]`"

    def deletable() -> str:
        return data("hsm list", "[?zone == 'us-east-1a'] | [0].hsm_id")

    yield "hsm add --zone us-east-1a", *active(3)
    yield f"hsm replace {deletable()} {UNEQUAL}", *active(3)
    yield f"hsm remove {deletable()} {UNEQUAL}", *active(2)
    yield f"cluster scale {cluster} --to 3", *active(3)
    yield f"cluster scale {cluster} --to 2 {UNEQUAL}", *active(2)


def clusters(cluster: str) -> Iterator[Change]:
    yield f"cluster tag {cluster} owner=test", "cluster show", "tags.owner == 'test'"
    yield f"cluster untag {cluster} owner", "cluster show", "!(tags.owner)"
    yield f"cluster modify {cluster} --retention 120", "cluster show", "backup_retention_days == `120`"
    yield "cluster create --tag Name=new", "cluster list", "length(@) == `2`"
    yield "cluster delete new", "cluster list", "length(@) == `1`"
    yield "cluster create --tag Name=next", "cluster list", "length(@) == `2`"
    yield "hsm add next --zone us-east-1a", "hsm list next", "length(@) == `1`"
    yield "cluster init run next", "cluster list", "[?name == 'next'].state == ['initialized']"
    shell(f"{CLIENT}/bin/configure-cli add-cluster --cluster-id {data('cluster show next', 'cluster_id')}")
    sinks = "--sink file:first.txt --second-sink file:second.txt"
    yield f"cluster activate next {sinks}", "user list next", "length(users[?role == 'admin' && !troubles]) == `2`"


def backups(_: str) -> Iterator[Change]:
    name = data("backup list", "[?state == 'ready'] | [-1].backup_id")
    one = f"[?backup_id == '{name}']"
    yield f"backup copy {name} --to eu-west-1", "backup list --region eu-west-1", "length(@) == `1`"
    yield f"backup retain {name}", "backup list", f"{one}.never_expires == `[true]`"
    yield f"backup release {name}", "backup list", f"{one}.never_expires == `[false]`"
    shared = "contains(to_string(@), '111122223333')"
    yield f"backup share {name} --with 111122223333", f"backup inspect {name}", shared
    yield f"backup unshare {name} --with 111122223333", f"backup inspect {name}", f"!{shared}"
    yield f"backup delete {name}", f"backup show {name}", "state == 'pending_deletion'"
    yield f"backup restore {name}", f"backup show {name}", "state == 'ready'"


def keys(cluster: str) -> Iterator[Change]:
    def has(label: str, others: int) -> tuple[str, str]:
        return "key list", f"length(keys[?label == '{label}']) == `1` && length(keys) == `{others + 1}`"

    def may(what: str) -> str:
        return f"contains(keys[?label == 'old'].attributes[], '{what}')"

    before = data("key list", "length(keys)")
    hsmctl("key generate AES --label first --for data")
    yield "key rename first old", *has("old", before)
    yield "key set old derive=true", "key list", may("derive")
    hsmctl(f"lab fault inject key-attribute --key old --hsm {data('hsm list', '[0].hsm_id')}")
    yield "sync repair old --set extractable=false", "sync check", "verdict == 'no difference seen'"
    hsmctl(f"sync hold release {cluster} --reason repaired", operator=operator())
    yield "key disable old", "key list", f"!{may('encrypt')}"
    yield "key enable old", "key list", may("encrypt")
    yield "key rotate old --label new --disable-old", *has("new", before + 1)
    yield "key delete old --now test", *has("new", before)


def access(_: str) -> Iterator[Change]:
    def alice(condition: str = "name") -> tuple[str, str]:
        return "user list", f"length(users[?name == 'alice' && !troubles && {condition}]) == `1`"

    def inject(fault: str) -> None:
        hsmctl("lab fault clear --all")
        hsmctl(f"lab fault inject {fault} --user alice --hsm {data('hsm list', '[0].hsm_id')}")

    make_certificate("ca")
    yield "user create alice --role admin", *alice()
    yield "user change-password alice", *alice()
    inject("user-locked")
    yield "user unlock alice", *alice()
    inject("user-missing")
    yield "user repair alice", *alice()
    inject("user-missing")
    yield "user replicate alice", *alice()
    yield "quorum register alice --key ca.key", *alice("quorum")
    yield "user mfa enrol alice --key ca.key", *alice("mfa")
    yield "user mfa remove alice", *alice("!mfa")
    yield "user delete alice", "user list", "!(users[?name == 'alice'])"
    yield "mtls register ca.pem", "mtls status", "anchors[].coverage == ['full']"
    yield f"mtls deregister {data('mtls status', 'anchors[0].reference')}", "mtls status", "!anchors"
    for fault, verb in (("client-ca", "install-ca"), ("client-stale", "configure"), ("client-ca", "fix")):
        hsmctl("lab fault clear --all")
        hsmctl(f"lab fault inject {fault}")
        yield f"client {verb} app1", "client check app1", "!(findings[?level == 'bad'])"


def make_certificate(name: str, issuer: str = "") -> None:
    require("openssl", "openssl")
    signing = f"-CA {issuer}.pem -CAkey {issuer}.key" if issuer else ""
    files = f"-keyout {name}.key -out {name}.pem"
    shell(f"openssl req -x509 -days 700 -newkey rsa:2048 -nodes -subj /CN={name} {files} {signing}")


def policies(_: str) -> Iterator[Change]:
    make_certificate("ca")
    make_certificate("app", "ca")
    yield "mtls register ca.pem", "mtls status", "anchors[].coverage == ['full']"
    for host in ("app1", "local"):
        files = f"--client-cert {Path.cwd()}/app.pem --client-key {Path.cwd()}/app.key"
        yield f"client configure {host} {files}", "mtls status", f"hosts[?host == '{host}'].shows == `[true]`"
    for verb, level in (("enforce --allow-sources test", "cluster"), ("release", "none")):
        yield f"mtls {verb}", "mtls status", "connected == `2`"
        levels = [json.loads(path.read_text())["enforcement"] for path in Path("lab/nodes").glob("*/policy.json")]
        assert levels == [level, level], levels
    for number, name in enumerate(("admin", "ann", "ben"), 1):
        make_certificate(name)
        if number > 1:
            yield f"user create {name} --role admin", "quorum status", f"length(admins) == `{number}`"
        yield f"quorum register {name} --key {name}.key", "quorum status", f"length(admins[?approves]) == `{number}`"
    yield "quorum set user 2", "quorum status", "to_string(values.user) == '2'"
    yield "quorum delete --everybody", "quorum status", "!tokens"


def kms(_: str) -> Iterator[Change]:
    def store(state: str) -> tuple[str, str]:
        return "kms store list", f"[].state == ['{state}']"

    def key(*states: str) -> tuple[str, str]:
        return "kms key list", f"sort(entries[].key.state) == {list(states)}"

    yield "kms store create first", *store("disconnected")
    yield "kms store delete first", "kms store list", "length(@) == `0`"
    yield "kms store create orders", *store("disconnected")
    yield "kms store connect", *store("connected")
    yield "kms store disconnect", *store("disconnected")
    yield "kms store repair --new-password", *store("connected")
    yield "kms key create --alias one", *key("Enabled")
    yield "kms key disable one", *key("Disabled")
    yield "kms key delete one --allow-recent-use test", *key("PendingDeletion")
    yield "kms key undelete one", *key("Disabled")
    yield "kms key enable one", *key("Enabled")
    hsmctl("key generate AES --label new --extractable")
    yield "kms key import --from new --alias two --expires 30d", *key("Enabled", "Enabled")


def integrations(_: str) -> Iterator[Change]:
    site = "--product nginx --host app1 --server-name a.test --listen 127.0.0.1:8443 --generate ec --self-signed"
    yield f"integration apply web {site} --crypto-user ops_cu", "integration list", "[].name == ['web']"
    hsmctl("integration check web")
    yield "integration remove web", "integration list", "length(@) == `0`"


@pytest.mark.parametrize("area", [keys, access, policies, kms, hsms, backups, clusters])
def test_each_change_happens_once(area: Callable[[str], Iterator[Change]], scale: float, seed: int) -> None:
    for number in range(math.ceil(scale)):
        one_round(area, Random(seed + number))


@on_scratch_host
def test_an_integration_is_applied_and_removed_once(seed: int) -> None:
    require("nginx", "nginx libengine-pkcs11-openssl")
    one_round(integrations, Random(seed))


MADE = {keys: ["new"], kms: ["new"], integrations: ["web-ec", "web-ec"]}
"""The labels of the keys that an area leaves on each HSM."""


def one_round(area: Callable[[str], Iterator[Change]], chance: Random) -> None:
    """Carry out and check each change of an area, in a new lab."""
    with own_lab("--hsms 2 --zones 2 --seed-keys 3"):
        cluster, seeded = data("cluster list", "[0].cluster_id"), data("key list", "keys[].label")
        kills = 0
        for line, shows, expected in area(cluster):
            kills += carry_out(line, chance)
            assert data(shows, expected, ANY) is True, f"{line}: {data(shows, codes=ANY)}"
        for hsm in data(f"hsm list {cluster}", "[].hsm_id"):
            kept = data(f"key list --cluster {cluster} --on {hsm}", "keys[].label")
            assert sorted(kept) == sorted([*seeded, *MADE.get(area, ())]), hsm
        assert kills
        print(f"{kills} kills")  # noqa: T201


def carry_out(line: str, chance: Random) -> int:
    """Run and resume a change until it ends; returns how often it was killed."""
    kills = 0
    while True:
        moment = chance.choice((2, 3, 4, 4, 5, 5, 6, 8, 9) if kills else (4, 5, 5, 5)) if kills < 4 else 0
        delay = chance.uniform(0, 0.2) if kills and moment % 4 == 0 else 0
        if not hsmctl(line, (0, KILLED), operator=operator(), prepare=partial(die_at, moment, delay)).code:
            return kills
        if not (interrupted := data("operation list", "[0].operation_id", ANY)):
            return kills + 1
        kills, line = kills + 1, f"operation resume {interrupted}"


def die_at(moment: int, delay: float) -> None:
    """Die at this moment; there are two for each record. 0 is never."""
    moments = count(1)

    def passes(_: dict) -> None:
        if next(moments) == moment:
            die(delay)

    around_journal_records(passes, passes)


def operator() -> Operator:
    """Confirms everything, and gives every user the password of the lab's admin."""
    return Operator({"": Path("lab/secrets/admin").read_text().strip()}, confirms=True)
