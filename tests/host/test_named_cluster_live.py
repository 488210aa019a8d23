"""Proves in a lab with an original and its restored copy that every answer comes from the cluster that was named.

The same lab proves that no admin password is lost when both change theirs.
"""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.forked_runs import ANY, Ended, data, hsmctl, shell
from support.lab.original_and_copy import HOSTS, OriginalAndCopy, original_and_copy, restore

from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load
from hsmctl.connection import Connection

pytestmark = pytest.mark.extended

STARTS = Path("starts")
"""The hosts on which cloudhsm-cli was started for more than its version, one on each line."""
ONLY_NOTE = Path("only-note")
"""While it exists, cloudhsm-cli notes its start and ends, which takes a fraction of the time of an answer."""
UNKNOWN = (3,)
NOT_PASSED = (1, 3, 6)
REFUSED = (5,)
ANSWERED = (0,)
"""The answer needs no host; it says what was not added to it."""
READERS = {
    "user list {cluster}": UNKNOWN,
    "user create ann --role crypto-user {change}": UNKNOWN,
    "user delete {own} {change}": UNKNOWN,
    "user change-password {own} {change}": UNKNOWN,
    "user unlock {own} {change}": UNKNOWN,
    "user repair {own} {change}": UNKNOWN,
    "user replicate {own} {change}": UNKNOWN,
    "user mfa enrol {own} --key signer.pem {change}": UNKNOWN,
    "user mfa remove {own} {change}": UNKNOWN,
    "quorum status {cluster}": UNKNOWN,
    "quorum register admin --key signer.pem {change}": UNKNOWN,
    "quorum set user 2 {change}": UNKNOWN,
    "quorum token {cluster}": UNKNOWN,
    "quorum delete {change}": UNKNOWN,
    "mtls status {cluster}": UNKNOWN,
    "mtls register anchor.pem {change}": UNKNOWN,
    "mtls deregister 0x01 {change}": UNKNOWN,
    "mtls enforce {change}": UNKNOWN,
    "mtls release {change}": UNKNOWN,
    "sync check {cluster}": UNKNOWN,
    "sync watch {cluster} --via host --count 1 --timeout 2m": UNKNOWN,
    "sync repair {own} --set encrypt=true {change}": UNKNOWN,
    "status {cluster} --host --no-reach --timeout 2m -o wide": NOT_PASSED,
    "posture check {cluster} --rule US-01 -o json": NOT_PASSED,
    "doctor {cluster} --assumptions": ANSWERED,
    "cluster what-if {cluster} --via login -o json": NOT_PASSED,
    "recovery manifest {cluster} --sign signer.pem": REFUSED,
    "kms store preflight {cluster}": NOT_PASSED,
    "kms store create orders {change}": REFUSED,
    "key list {cluster} --sharing": ANSWERED,
    "key show {own} {cluster}": ANSWERED,
    "key lint {cluster} --timeout 2m": (6,),
    "key share {own} --with {own} {change}": UNKNOWN,
    "key unshare {own} --with {own} {change}": UNKNOWN,
    "key set {own} decrypt=false {change}": REFUSED,
    "key rename {own} other {change}": REFUSED,
    "key disable {own} {change}": REFUSED,
    "key rotate {own} --label next {change}": REFUSED,
    "integration guide vault {cluster} --key {own}": (6,),
}
"""Commands that read through a client host, with their exit codes if no host serves the cluster."""
DIRECT_READERS = {
    "key find of_ --cluster {cluster}": "{own}",
    "key inventory {cluster}": "{hsm_id}",
    "key delete {own} --now test {change}": "{own}",
    "sync canary {cluster}": "{hsm_id}",
    "cluster capacity {cluster} -o json": "{cluster}",
    "hsm remove {hsm} {change}": "{cluster}",
}
"""Commands that need no host in this lab, with what their answer must name. test_serving.py has AWS's library."""


@pytest.fixture(scope="module")
def lab() -> Iterator[OriginalAndCopy]:
    """Each cluster has a user and a key of its own."""
    with original_and_copy() as lab:
        pin = f"admin:{lab.password_file('admin').read_text().strip()}"
        for host, cluster in zip(HOSTS, (lab.original, lab.copy), strict=True):
            program = lab.installations[host].bin / "cloudhsm-cli"
            create = f"user create --username {mark(cluster)} --role crypto-user --password only-a-test"
            shell(f"{program} {create}", CLOUDHSM_ROLE="admin", CLOUDHSM_PIN=pin)
            hsmctl(f"key generate AES {cluster} --label {mark(cluster)}")
            note_start = f'[ "$1" = --version ] || echo {host} >> {STARTS.absolute()}'
            end_early = f"[ ! -e {ONLY_NOTE.absolute()} ] || exit 1"
            program.write_text(program.read_text().replace("\n", f"\n{note_start}\n{end_early}\n", 1))
        shell("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=anchor -keyout signer.pem -out anchor.pem")
        yield lab


def mark(cluster: str) -> str:
    return cluster.replace("cluster-", "of_")


def each_way(lab: OriginalAndCopy) -> tuple[tuple[str, str], ...]:
    return (lab.original, lab.copy), (lab.copy, lab.original)


def pair(lab: OriginalAndCopy, reader: str, turn: int) -> tuple[str, str]:
    """The cluster that a command names, and the other one; each command begins with another than the one before."""
    return each_way(lab)[(list(READERS).index(reader) + turn) % 2]


def run(lab: OriginalAndCopy, reader: str, cluster: str) -> tuple[Ended, set[str]]:
    """What a command answers, and the hosts that it asks."""
    change = f"--cluster {cluster} --dry-run"
    line = reader.format(cluster=cluster, own=mark(cluster), change=change, hsm=lab.addresses_of(cluster)[0])
    STARTS.write_text("")
    ONLY_NOTE.touch()
    try:
        return hsmctl(line, ANY), set(STARTS.read_text().split())
    finally:
        ONLY_NOTE.unlink()


@pytest.mark.parametrize("turn", [0, pytest.param(1, marks=pytest.mark.slow)])
@pytest.mark.parametrize("reader", READERS)
def test_only_the_host_that_serves_the_cluster_is_asked(lab: OriginalAndCopy, reader: str, turn: int) -> None:
    cluster, other = pair(lab, reader, turn)
    lab.point("app1", other)
    lab.point("app2", cluster)
    ended, hosts = run(lab, reader, cluster)
    assert hosts == {"app2"}, ended.text
    assert mark(other) not in ended.text


@pytest.mark.parametrize("turn", [1, pytest.param(0, marks=pytest.mark.slow)])
@pytest.mark.parametrize("reader", READERS)
def test_without_such_a_host_the_answer_is_unknown(lab: OriginalAndCopy, reader: str, turn: int) -> None:
    cluster, other = pair(lab, reader, turn)
    lab.point("app1", other)
    lab.point("app2", other, cluster)
    ended, hosts = run(lab, reader, cluster)
    assert hosts == set(), ended.text
    assert ended.code in READERS[reader], ended.text
    assert f"app1 serves {other}" in " ".join(ended.text.split())


@pytest.mark.parametrize("reader", DIRECT_READERS)
def test_hosts_of_the_other_cluster_do_not_change_a_direct_answer(lab: OriginalAndCopy, reader: str) -> None:
    for cluster, other in each_way(lab):
        for host in HOSTS:
            lab.point(host, other)
        ended, hosts = run(lab, reader, cluster)
        assert hosts == set()
        hsm_id = data(f"hsm list {cluster}", "[0].hsm_id")
        assert DIRECT_READERS[reader].format(cluster=cluster, own=mark(cluster), hsm_id=hsm_id) in ended.out, ended.text
        assert mark(other) not in ended.text


def test_metrics_are_unknown_for_the_cluster_that_no_host_serves(lab: OriginalAndCopy) -> None:
    for cluster, other in each_way(lab):
        for host in HOSTS:
            lab.point(host, other)
        hsmctl("metrics write clusters.prom --host", ANY)
        levels = re.findall(r'finding_level{about="host",cluster="([^"]+)".* (\S+)', Path("clusters.prom").read_text())
        assert levels == [(cluster, "3.0")]


def test_keys_are_not_replicated_through_a_host_that_lacks_one_of_the_clusters(lab: OriginalAndCopy) -> None:
    for cluster, other in each_way(lab):
        lab.point("app1", other)
        lab.point("app2", cluster)
        ended, _ = run(lab, f"key copy {{own}} --from {cluster} --to {other} --replicate --dry-run", cluster)
        assert ended.code in (*UNKNOWN, *REFUSED), ended.text
        assert f"app1 serves {other}" in " ".join(ended.text.split())


def test_users_and_keys_are_those_of_the_named_cluster_and_a_named_host_is_checked_too(lab: OriginalAndCopy) -> None:
    for cluster, other in each_way(lab):
        lab.point("app1", other)
        lab.point("app2", cluster)
        hsmctl(f"user list {cluster}", says=mark(cluster))
        assert mark(other) not in hsmctl(f"key list {cluster} --sharing", says=mark(cluster)).text
        hsmctl(f"recovery manifest {cluster} --sign signer.pem --out {cluster}.json")
        manifest = Path(f"{cluster}.json").read_text()
        assert mark(cluster) in manifest
        assert mark(other) not in manifest
        for reader in ("user list", "sync check", "sync check --via each-hsm"):
            hsmctl(f"{reader} {cluster} --client app1", UNKNOWN, f"app1 serves {other}")


def test_a_comparison_and_a_file_for_support_say_what_was_not_read(lab: OriginalAndCopy) -> None:
    lab.point("app1", lab.copy)
    lab.point("app2", lab.original)
    diff = f"sync diff {lab.original} {lab.copy} --timeout 2m"
    users = data(diff, "facts[?kind == 'user' && !same].[what, first, second]", ANY)
    assert users == [[mark(lab.original), "crypto-user", "–"], [mark(lab.copy), "–", "crypto-user"]]
    lab.point("app2", lab.copy)
    assert data(diff, "facts[?kind == 'user'].first | [0]", ANY) is None
    written = hsmctl(f"sync evidence {lab.original} --out case.json", says=f"app1 serves {lab.copy}")
    assert "the keys could not be read" in written.out


def test_a_variable_on_the_host_does_not_lead_to_another_cluster(lab: OriginalAndCopy, monkeypatch) -> None:
    lab.point("app1", lab.original)
    lab.point("app2", lab.copy)
    monkeypatch.setenv("CLOUDHSM_CONFIG_FILENAME", str(lab.installations["app2"].configuration("cli")))
    hsmctl(f"user list {lab.original}", says=mark(lab.original))


def test_the_advice_makes_a_host_serve_the_cluster(lab: OriginalAndCopy) -> None:
    for host in HOSTS:
        lab.point(host, lab.copy)
    advice = hsmctl(f"user list {lab.original}", UNKNOWN).err.rpartition("hsmctl ")[2]
    hsmctl(advice.replace("HOST", "app1"))
    assert data(f"user list {lab.original}", "host") == "app1"


def test_both_clusters_and_a_later_restore_accept_what_is_stored(lab: OriginalAndCopy) -> None:
    """It is the last test, because it changes the admins' passwords and adds a cluster."""
    lab.point("app1", lab.original)
    lab.point("app2", lab.copy)
    aws = Connection(load(Flags(lab=True)), input).aws
    secrets = aws.client("secretsmanager")
    parameters = aws.client("ssm")
    first_password = lab.password_file("admin").read_text().strip()
    secrets.create_secret(Name="hsm/admin", SecretString=first_password)

    def name_place(table: str, source: str) -> None:
        with lab.context_file.open("a") as context:
            context.write(f"\n[context.lab.{table}]\nadmin = {{ {source} }}\n")

    name_place("passwords", 'secretsmanager = "hsm/admin"')
    hsmctl("user change-password admin --cluster copy", (5,), says="add --sink WHERE")
    parameters.put_parameter(Name="/copy/admin", Value="chosen-by-Ann-1", Type="SecureString", KeyId="alias/team")
    hsmctl("user change-password admin --cluster copy --sink ssm:/copy/admin")
    name_place(f"cluster.{lab.copy}.passwords", 'ssm = "/copy/admin"')
    for cluster in (lab.original, lab.copy):
        hsmctl(f"user change-password admin --cluster {cluster}")

    assert secrets.get_secret_value(SecretId="hsm/admin")["SecretString"] != first_password
    described = parameters.describe_parameters()["Parameters"]
    assert [parameter["KeyId"] for parameter in described] == ["alias/team", "alias/team"]
    parameters.put_parameter(Name="/other", Value="1", Type="SecureString", KeyId="alias/team")
    parameters.put_parameter(Name="/other", Value="2", Type="SecureString", Overwrite=True)
    assert parameters.get_parameter_history(Name="/other")["Parameters"][-1]["KeyId"] == "alias/aws/ssm"

    plan = hsmctl(f"cluster create --from-backup {lab.backup} --allow-single-az test --dry-run")
    label = re.search(r"\((replaced-\S+)\)", plan.text)[1]
    kept = secrets.get_secret_value(SecretId="hsm/admin", VersionStage=label)["SecretString"]
    restored = restore(lab.backup, "restored")
    secrets.create_secret(Name="restored/admin", SecretString=kept)
    name_place("cluster.restored.passwords", 'secretsmanager = "restored/admin"')
    for cluster in (lab.original, lab.copy, restored):
        lab.point("app1", cluster)
        hsmctl(f"user create ann --role crypto-user --cluster {cluster} --sink file:{lab.folder}/ann-{cluster}")
