"""For each cause that `status` can report: a scene in which its step is followed, or the reason why there is none."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_public_key
from slow.interruptions import die_at
from support.advice.application import USER, Application
from support.advice.follower import Follower
from support.advice.incident import follow_incident
from support.advice.two_clusters import TwoClusters
from support.forked_runs import CLIENT, KILLED, hsmctl, shell

from hsmctl.state.rules.certificates import CertificateKind
from hsmctl.status.rules.problem import Cause, StatusTopic

type CauseScene = Callable[[TwoClusters], Follower]
"""Makes the problem, follows the advice, and asserts what an outsider sees."""
ROTATED = "Rotated-this-week-7"
_CLI = CLIENT / "bin/cloudhsm-cli"
_NEW_KEY = "openssl req -x509 -newkey rsa:2048 -nodes"


def begin(lab: TwoClusters) -> Application:
    lab.restore()
    return Application(lab)


def do(lab: TwoClusters, line: str) -> str:
    ended = lab.run(f"hsmctl {line} --context prod")
    assert ended.code == 0, ended.text
    return ended.text


def follow(lab: TwoClusters, application: Application, **knows) -> Follower:
    follower = Follower(lab, notes_causes=True, **knows)
    follower.follow()
    assert application.can_start(), follower.transcript
    return follower


def faults(*names: str) -> CauseScene:
    return partial(follow_incident, faults=names, notes_causes=True)


def client_certificate(name: str, ca: str, days: int) -> dict[str, str]:
    leaf = f"-CA {ca}.crt -CAkey {ca}.key -addext basicConstraints=CA:FALSE"
    shell(f"umask 077; {_NEW_KEY} -keyout {name}.key -out {name}.crt -subj /CN=app1 -days {days} {leaf}")
    return {"--client-cert": str(Path(f"{name}.crt").absolute()), "--client-key": str(Path(f"{name}.key").absolute())}


def present_new_ca(lab: TwoClusters, ca: str, ca_days: int = 3650, days: int = 365) -> None:
    shell(f"{_NEW_KEY} -keyout {ca}.key -out {ca}.crt -subj /CN={ca} -days {ca_days}")
    do(lab, f"mtls register {ca}.crt --cluster orders")
    options = " ".join(f"{option} {path}" for option, path in client_certificate(f"of-{ca}", ca, days).items())
    do(lab, f"client configure app1 --cluster orders {options}")


def expiring_anchor(lab: TwoClusters, *, restarts: bool = True) -> Follower:
    application = begin(lab)
    present_new_ca(lab, "old", ca_days=10)
    do(lab, "mtls status orders")
    chores = {"certificates of a new trust anchor": partial(present_new_ca, lab, "new")}
    if restarts:
        chores["restart"] = application.restart
    with application.running():
        follower = follow(lab, application, chores=chores)
        assert application.was_connected(), f"the application has lost its connection\n{follower.transcript}"
    return follower


def expiring_client_certificate(lab: TwoClusters) -> Follower:
    application = begin(lab)
    present_new_ca(lab, "clients", days=10)
    lab.run("hsmctl client check app1 --cluster orders --context prod")
    renewed = client_certificate("renewed", "clients", 365)
    follower = follow(
        lab, application, knowledge={f"{option} PATH": f"{option} {renewed[option]}" for option in renewed}
    )
    for configuration in (CLIENT / "etc").glob("cloudhsm-*.cfg"):
        assert renewed["--client-cert"] in configuration.read_text(), configuration
    return follower


def expiring_stored_certificate(lab: TwoClusters) -> Follower:
    application = begin(lab)
    do(lab, "key generate EC --label releases --for sign --cluster orders")
    Path("releases.pub").unlink(missing_ok=True)
    do(lab, "key export releases --out releases.pub --cluster orders")
    public_key = load_pem_public_key(Path("releases.pub").read_bytes())
    ca_key = ec.generate_private_key(ec.SECP256R1())
    names = [x509.Name.from_rfc4514_string(name) for name in ("CN=CA", "CN=Releases")]
    now = datetime.now(UTC)
    for days in (5, 400):
        period = (now - timedelta(days=100), now + timedelta(days=days))
        certificate = x509.CertificateBuilder(*names, public_key, days, *period).sign(ca_key, SHA256())
        Path(f"{days}.pem").write_bytes(certificate.public_bytes(Encoding.PEM))
    do(lab, "key cert import 5.pem --key releases --cluster orders")
    follower = follow(lab, application, knowledge={"FILE": "400.pem"})
    renewed = x509.load_pem_x509_certificate(Path("400.pem").read_bytes())
    for hsm in lab.nodes(lab.orders):
        assert _stored_serials(lab, hsm["hsm_id"], "5.pem", "400.pem") == [renewed.serial_number], follower.transcript
    return follower


def _stored_serials(lab: TwoClusters, hsm_id: str, *files: str) -> list[int]:
    """The serial numbers of those certificates that an HSM has in its files."""
    content = b"".join(path.read_bytes() for path in lab.files.node(hsm_id).tokens.glob("*/*.object"))
    certificates = (x509.load_pem_x509_certificate(Path(file).read_bytes()) for file in files)
    return [certificate.serial_number for certificate in certificates if certificate.signature in content]


def _part_passwords(lab: TwoClusters) -> None:
    """Let the cluster billing read its password from a place of its own."""
    shell(f"cp -p {lab.files.secret(USER)} billing.password")
    do(lab, f"config set cluster.{lab.billing}.password file:{lab.folder}/billing.password")


def _rotate_without_hsmctl(lab: TwoClusters, application: Application) -> dict[str, Callable[[], object]]:
    """Return the chore of an operator who knows the application's new password."""
    _part_passwords(lab)
    do(lab, "sync check orders")
    admin = f"admin:{lab.files.secret('admin').read_text().strip()}"
    change = f"user change-password --username {USER} --role crypto-user --password {ROTATED}"
    shell(f"{_CLI} {change}", CLOUDHSM_ROLE="admin", CLOUDHSM_PIN=admin)
    application.password = ROTATED
    return {"(?i)store the current password": lambda: lab.files.secret(USER).write_text(ROTATED)}


def rotated_password(lab: TwoClusters) -> Follower:
    application = begin(lab)
    return follow(lab, application, chores=_rotate_without_hsmctl(lab, application))


def locked_after_rotation(lab: TwoClusters) -> Follower:
    """A forgotten job with the old password locks the user, before hsmctl has tried its own."""
    application = begin(lab)
    chores = _rotate_without_hsmctl(lab, application)
    for hsm in lab.nodes(lab.orders):
        lab.inject("user-locked", user=USER, hsm=hsm["hsm_id"])
    lab.skip(5 * 60)
    return follow(lab, application, chores=chores, reads_plans=True)


def foreign_ca(lab: TwoClusters) -> Follower:
    application = begin(lab)
    lab.inject("client-ca")
    lab.run("hsmctl client check app1 --cluster orders --context prod")
    return follow(lab, application, knowledge={"FILE": "lab/ca/customer-ca.pem"})


def unlisted_gap(lab: TwoClusters) -> Follower:
    """An HSM lacks a key of a crypto user whose password hsmctl does not have."""
    application = begin(lab)
    admin = f"admin:{lab.files.secret('admin').read_text().strip()}"
    create = f"user create --username batch --role crypto-user --password {ROTATED}"
    shell(f"{_CLI} {create}", CLOUDHSM_ROLE="admin", CLOUDHSM_PIN=admin)
    as_batch = {"CLOUDHSM_ROLE": "crypto-user", "CLOUDHSM_PIN": f"batch:{ROTATED}"}
    shell(f"{_CLI} key generate-symmetric aes --key-length-bytes 32 --label batch-kek", **as_batch)
    lab.inject("key-missing", key="batch-kek", hsm=lab.nodes(lab.orders)[1]["hsm_id"])
    lab.skip(25 * 60)
    shell(f"umask 077; echo {ROTATED} >batch.password")
    follower = follow(lab, application, knowledge={"secretsmanager:NAME": f"file:{lab.folder}/batch.password"})
    listing = shell(f"{_CLI} key list --verbose --filter attr.label=batch-kek", **as_batch).stdout
    assert '"returned_key_count": 1' in listing, follower.transcript
    assert follower.handed_on or '"cluster-coverage": "full"' in listing, follower.transcript
    return follower


def old_backup(lab: TwoClusters) -> Follower:
    application = begin(lab)
    lab.skip(27 * 3600)
    follower = follow(lab, application)
    assert len(lab.nodes(lab.orders)) <= 3, follower.transcript
    return follower


def deleted_hsm(lab: TwoClusters) -> Follower:
    application = begin(lab)
    hsm_id = lab.nodes(lab.orders)[1]["hsm_id"]
    shell(f"aws cloudhsmv2 delete-hsm --cluster-id {lab.orders} --hsm-id {hsm_id} --profile prod")
    lab.skip(10 * 60)
    follower = follow(lab, application)
    assert len({hsm["zone"] for hsm in lab.nodes(lab.orders)}) == 2, follower.transcript
    return follower


def forgotten_hold(lab: TwoClusters) -> Follower:
    application = begin(lab)
    do(lab, "sync hold set orders --reason audit")
    return follow(lab, application, knowledge={"TEXT": "over"})


def killed_rotation(lab: TwoClusters) -> Follower:
    """The application reads its password where hsmctl stores it, as soon as the rotation has ended."""
    application = begin(lab)
    _part_passwords(lab)
    line = f"user change-password {USER} --cluster orders --confirm {lab.orders[-6:]} --context prod"
    hsmctl(line, (KILLED,), prepare=partial(die_at, "step-done", 3))
    follower = Follower(lab, notes_causes=True)
    follower.follow()
    application.password = lab.files.secret(USER).read_text().strip()
    assert application.can_start(), follower.transcript
    return follower


CERTIFICATE_SCENES: dict[CertificateKind, CauseScene] = {
    CertificateKind.ANCHOR: expiring_anchor,
    CertificateKind.CLIENT: expiring_client_certificate,
    CertificateKind.STORED: expiring_stored_certificate,
}
CERTIFICATE_REASONS = {
    CertificateKind.CLUSTER: "only AWS can renew it; the step dismisses the alarm, and changes nothing",
    CertificateKind.INTEGRATION: "it needs a server: tests/slow/test_renewal_by_status.py asks NGINX with curl",
}
SCENES_BY_CAUSE: dict[Cause, dict[str, CauseScene]] = {
    Cause.STATE: {"degraded": faults("hsm-degraded")},
    Cause.UNHEALTHY: {"down": faults("node-down")},
    Cause.TOO_FEW: {"deleted": deleted_hsm},
    Cause.TOO_OLD: {"backup": old_backup},
    # status/test_excuses.py follows the steps for an HSM type and a parked cluster's backup, which take days or months.
    Cause.EXPIRY: {str(kind): scene for kind, scene in CERTIFICATE_SCENES.items()},
    Cause.MISSING: {"key": faults("key-missing")},
    Cause.DIFFERS: {
        "attribute": faults("key-attribute"),
        "user": faults("user-missing"),
        "locked": locked_after_rotation,
    },
    Cause.LASTING_GAP: {"unlisted": unlisted_gap},
    Cause.LOGIN_REFUSED: {"rotated": rotated_password},
    Cause.NOT_CONNECTED: {"stale": faults("client-stale")},
    Cause.CLIENT_SETUP: {"foreign": foreign_ca},
    Cause.PATH: {"group": faults("net-group")},
    Cause.HELD: {"forgotten": forgotten_hold},
    Cause.INTERRUPTED: {"rotation": killed_rotation},
}
_NO_STEP = "nothing is wrong, so there is no step"
_ONLY_READS = "its step only reads, or waits"
_READS_OR_DISMISSES = "its step reads again; a dismissal changes only what hsmctl remembers, and no application"
EXCUSED_CHANGES = {
    Cause.PARKED: ("cluster scale",),
    Cause.LIMIT: ("config set",),
    Cause.DRILL_FAILED: ("backup drill",),
    Cause.NOT_SEEN: ("sync dismiss",),
    Cause.PROBE_FAILED: ("sync dismiss",),
    Cause.LEFT_BEHIND: ("hsm remove", "operation resume", "recovery clean"),
}
"""The changing verbs that a reason accounts for. With any other, `excuses.py` fails the test that prints it."""
WITHOUT_POSTURE_RULE: set[tuple[StatusTopic, Cause]] = {(StatusTopic.KMS, Cause.EXPIRY)}
"""The problems that `posture check` leaves out on purpose. `excuses.py` fails a test that meets any other."""
REASONS = {
    Cause.NONE: _NO_STEP,
    Cause.NOT_USED: _NO_STEP,
    Cause.NOT_VISIBLE: _NO_STEP,
    Cause.PARKED: "it is no alarm; tests/support/routine/jobs.py brings a parked cluster back",
    Cause.RESTORE_TEST: _ONLY_READS,
    Cause.UNREAD: "its step is the hint of the error that stopped the reading",
    Cause.SLOW: _ONLY_READS,
    Cause.NO_METRIC: "its own step only reads; an HSM that turns out to be dead gets the step of an unhealthy one",
    Cause.LIMIT: "the operator chooses what to remove, or states in a setting that so many HSMs are intended",
    Cause.MIGRATION: _ONLY_READS,
    Cause.DRILL_FAILED: "its step is another restore test, which changes only a temporary cluster",
    Cause.COPYING: _ONLY_READS,
    Cause.CHANGING: _ONLY_READS,
    Cause.NOT_SEEN: _READS_OR_DISMISSES,
    Cause.CHECK_FAILED: _ONLY_READS,
    Cause.LINK_DOWN: _ONLY_READS,
    Cause.PROBE_FAILED: _READS_OR_DISMISSES,
    Cause.LEFT_BEHIND: "it deletes what no application uses; tests/model/test_repairs_beside_aws.py counts the keys",
}
