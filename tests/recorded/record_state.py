"""Makes a folder of stored state by using an hsmctl: what later versions have to open (test_state.py).

    .venv/bin/python tests/recorded/record_state.py PYTHON tests/data/state/VERSION

It uses the hsmctl of the interpreter PYTHON. Run it as root in a container that has NGINX and is thrown away, with a
host name that may be published: it sets up a web server, and works in /srv/hsmctl so that no path names the machine.
It takes over 15 minutes, because no key counts as lost sooner.

    state/        an interrupted operation, a begun initialization, a hold, checks, a refused PIN, a manifest, a
                  posture snapshot, and what the terminal UI remembers
    member/       the state folder of a team's machine
    bucket/       that team's objects, as the lab's S3 has them, with an interrupted operation and its lock
    integration/  the record on the host, what `integration show` said about it, and `site.conf`, which has kept a line
                  that somebody added
    problems/     the state folder of a machine that has found a missing key and a missing user
    lost/         the state folder of a machine that misses a key of its baseline, `keys.json` in that folder
    dismissed/    a copy of that machine, which has dismissed the loss
    changing/     for a file, a secret and a parameter: the state folder of an interrupted change of the password in it
    passwords/    that file, and the pending password beside it; the lab's AWS has the other two
    baseline.json the keys of two crypto users, as the manifest has them too
    lab.tar.gz    the lab, which is down
    up/           the state folder of an interrupted `cluster up`, and its own lab with the passwords that it saved
    incident/     a lab whose faults are still there, and the machines that found them: `alone`, and `ann` and `bob`,
                  who share checks in the lab's bucket; beside each, what its `status` and `sync history` said.
                  The bucket also has a login that was refused on a runner, whose state folder is gone
    repair/       the state folder of a `hsm replace --repair` that was killed before its deletion, and its lab
    dead/         a lab with a dead HSM that has the last copy of a key, and the state folder of the machine that has
                  changed a password without it, and has noted its last counts in a repair that kept it
    kept/         a lab with a dead HSM that counted no more keys than the other, and the state folder of the repair
                  that has kept it beside its replacement
    gone/         a lab whose HSMs all lack a key, and a machine after the first check that missed it (`gone`), after
                  the check that called it lost (`lost`), and after the dismissal (`dismissed`)
    owners/       a lab in which AWS has replaced an HSM, and a team whose machines have found a wrong CA (`monitor`,
                  which has the roster), a refused password of their own (`laptop`) and a wrong CA on `local` (`runner`)
    unresolved/   a lab, and machines that have seen a surplus on an HSM that has left since (`surplus`), a host that
                  did not connect (`connection`) or start its library (`library`), and a restore test that failed,
                  passed and failed again (`drills`); `renewal` has replaced a certificate that was valid for a day,
                  and `hidden` has seen the surplus beside a listed key that other HSMs lacked; `expiry` has
                  imported key material into two KMS keys for a week, and has dismissed the warning about one
    config.toml   a configuration with every key
"""

import os
import pty
import select
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

import lab_bucket

HOME = Path("/srv/hsmctl")
ENVIRONMENT = {
    "HOME": str(HOME),
    "HSMCTL_STATE_HOME": str(HOME / "state"),
    "HSMCTL_LAB_HOME": str(HOME / "lab"),
    "HSMCTL_CONFIG": str(HOME / "config.toml"),
    "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
    "LANG": "C.UTF-8",
    "TZ": "UTC",
    "TERM": "xterm-256color",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_ENDPOINT_URL": "http://127.0.0.1:9",
}
MEMBER = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "member"), "HSMCTL_SHARED_STATE": lab_bucket.URL}
UP = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "up" / "state"), "HSMCTL_LAB_HOME": str(HOME / "up" / "lab")}
INCIDENT = ENVIRONMENT | {
    "HSMCTL_STATE_HOME": str(HOME / "incident" / "alone"),
    "HSMCTL_LAB_HOME": str(HOME / "incident" / "lab"),
}
REPAIR = ENVIRONMENT | {
    "HSMCTL_STATE_HOME": str(HOME / "repair" / "state"),
    "HSMCTL_LAB_HOME": str(HOME / "repair" / "lab"),
}
DEAD = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "dead" / "state"), "HSMCTL_LAB_HOME": str(HOME / "dead" / "lab")}
OWNERS = ENVIRONMENT | {
    "HSMCTL_STATE_HOME": str(HOME / "owners" / "monitor"),
    "HSMCTL_LAB_HOME": str(HOME / "owners" / "lab"),
    "HSMCTL_SHARED_STATE": lab_bucket.URL,
}
UNRESOLVED = ENVIRONMENT | {
    "HSMCTL_STATE_HOME": str(HOME / "unresolved" / "state"),
    "HSMCTL_LAB_HOME": str(HOME / "unresolved" / "lab"),
}
KEPT = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "kept" / "state"), "HSMCTL_LAB_HOME": str(HOME / "kept" / "lab")}
GONE = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "gone" / "gone"), "HSMCTL_LAB_HOME": str(HOME / "gone" / "lab")}
LABS = (ENVIRONMENT, UP, INCIDENT, REPAIR, DEAD, OWNERS, UNRESOLVED, KEPT, GONE)
SECONDS_UNTIL_LOST = 15 * 60
UP_COMMAND = (
    "cluster up orders --hsms 2 --allow-single-az cheaper --retention 30 --tag owner=payments"
    " --sink secretsmanager:hsm/admin --second-sink ssm:/hsm/admin2 --confirm orders"
)
PASSWORDS = {
    "ann": (f"file:{HOME}/passwords/ann", "before-done", "change-password"),
    "bob": ("secretsmanager:hsm/bob", "done", "change-password"),
    "eve": ("ssm:/hsm/eve", "after", "ssm.PutParameter"),
}
"""Where each user's password is kept, and the moment at which its change is killed."""
CONFIG = Path(__file__).parents[1] / "data" / "state" / "config.toml"


def main() -> None:
    """Use it, and keep what it wrote."""
    python, target = sys.argv[1], Path(sys.argv[2])
    program = [str(Path(python).parent / "hsmctl")]
    HOME.mkdir(mode=0o700)
    try:
        shutil.copy(CONFIG, HOME)
        missed_at = miss_a_key(program)
        leave_unresolved_problems(program)
        leave_owned_findings(program)
        begin_repair(program)
        leave_dead_hsm(program)
        leave_kept_hsm(program)
        leave_incident(program)
        use(program)
        run(program, "lab", "down")
        begin_cluster_up(program)
        confirm_the_loss(program, missed_at)
        keep(target, str(Path(python).resolve().parents[0]), str(Path(python).parents[1]))
    finally:
        for lab in LABS:
            run(program, "lab", "reset", "--yes", codes=range(256), env=lab)
        shutil.rmtree(HOME)


def use(program: list[str]) -> None:
    """Leave something of every kind."""
    run(program, "lab", "up", "--hsms", "2", "--azs", "2", "--seed-keys", "2", "--delay", "2s")
    cluster = run(program, "cluster", "list", "-o", "name").strip()
    run(program, "sync", "check", "--via", "lab-node", codes=range(7))
    integrate(program)
    name_password("admin", f"file:{HOME}/lab/secrets/admin")
    find_problems(program)
    lose_a_key(program, cluster)
    save_baseline_of_two_users(program)
    subprocess.run(["openssl", "genrsa", "-out", HOME / "signer.pem", "2048"], check=True)
    run(program, "recovery", "manifest", "--sign", str(HOME / "signer.pem"))
    run(program, "posture", "snapshot", "--baseline")
    begin_password_changes(program)
    work_in_a_team(program, cluster)
    run(program, "sync", "hold", "set", cluster, "--reason", "a key is on one HSM only")
    run(program, "cluster", "create", "--tag", "Name=begun")
    run(program, "hsm", "add", "begun", "--count", "1")
    run(program, "cluster", "init", "csr", "begun")
    run(program, "cluster", "init", "verify", "begun")
    remember(program)
    refuse_a_pin(program)  # after the terminal UI, whose login would clear the refusal
    journal = HOME / "state" / "journal.jsonl"
    interrupt([*program, "hsm", "add", cluster, "--zone", "us-east-1b"], ENVIRONMENT, journal.read_bytes)


def run(program: list[str], *words: str, codes: Collection[int] = (0,), env: Mapping[str, str] = ENVIRONMENT) -> str:
    """What a command answers."""
    done = subprocess.run([*program, *words], env=env, capture_output=True, text=True, check=False)
    if done.returncode not in codes:
        sys.exit(f"hsmctl {' '.join(words)} ended with {done.returncode}\n{done.stderr}")
    return done.stdout


def integrate(program: list[str]) -> None:
    """Give NGINX a key of the lab, add a line to its site, and let a second run keep that."""
    site = ("--product", "nginx", "--server-name", "www.example.com", "--generate", "ec", "--self-signed")
    run(program, "integration", "apply", "web", *site, "--days", "36500", "--crypto-user", "ops_cu")
    site_file = Path("/etc/nginx/conf.d/zz-hsmctl-web.conf")
    site_file.write_text(
        site_file.read_text().replace("    return 204;", "    add_header X-Team payments;\n    return 204;")
    )
    run(program, "integration", "apply", "web", "--listen", "8443")
    (HOME / "integration").mkdir()
    shutil.copy(site_file, HOME / "integration" / "site.conf")
    shutil.copy("/etc/hsmctl/integrations/web/integration.json", HOME / "integration")
    (HOME / "integration" / "shown.json").write_text(run(program, "integration", "show", "web", "-o", "json"))


def name_password(user: str, place: str, folder: Path = HOME) -> None:
    """Say in the lab's context where a password is kept. The lab forgets that when it starts again."""
    context = folder / "lab" / "context.toml"
    kind, _, name = place.partition(":")
    setting = f'passwords.{user} = {{ {kind} = "{name}" }}'
    context.write_text(context.read_text().replace("[context.lab]\n", f"[context.lab]\n{setting}\n"))


def find_problems(program: list[str]) -> None:
    """Leave known problems in the history of another machine, and none in the lab."""
    machine = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "problems")}
    hsm = run(program, "hsm", "list", "-o", "name").split()[-1]
    run(program, "lab", "fault", "inject", "key-missing", "--hsm", hsm, "--key", "db-kek-000")
    run(program, "user", "create", "sam", "--role", "crypto-user", "--sink", "ssm:/hsm/sam", env=machine)
    run(program, "lab", "fault", "inject", "user-missing", "--hsm", hsm, "--user", "sam")
    run(program, "sync", "check", "--via", "login", codes=(1,), env=machine)
    run(program, "lab", "fault", "clear", "--all")


def lose_a_key(program: list[str], cluster: str) -> None:
    """Let a machine find that somebody else has deleted a key of its baseline."""
    machine = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "lost")}
    stranger = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "stranger")}
    baseline = str(HOME / "lost" / "keys.json")
    run(program, "key", "generate", "AES", "--label", "archive", env=stranger)
    run(program, "sync", "check", "--save-baseline", baseline, codes=(0, 6), env=machine)
    run(program, "key", "delete", "archive", "--now", "a mistake", "--confirm", cluster[-6:], env=stranger)
    run(program, "sync", "check", "--baseline", baseline, codes=(1,), env=machine)
    shutil.rmtree(HOME / "stranger")
    shutil.copytree(HOME / "lost", HOME / "dismissed", ignore=shutil.ignore_patterns("keys.json"))
    dismissing = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "dismissed")}
    run(program, "sync", "dismiss", "archive", "--reason", "nobody needs it", env=dismissing)


def save_baseline_of_two_users(program: list[str]) -> None:
    """Add a second crypto user with a key, which the baseline and every later listing cover."""
    machine = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "users")}
    place = f"file:{HOME}/passwords/pay"
    (HOME / "passwords").mkdir(mode=0o700)
    run(program, "user", "create", "pay", "--role", "crypto-user", "--sink", place, env=machine)
    name_password("pay", place)
    run(program, "key", "generate", "AES", "--label", "payroll", "--crypto-user", "pay", env=machine)
    run(program, "sync", "check", "--save-baseline", str(HOME / "baseline.json"), codes=(0, 6), env=machine)
    shutil.rmtree(HOME / "users")


def leave_incident(program: list[str]) -> None:
    """Leave open problems of keys, a user and a client host, on a machine by itself and in a team."""
    folder = HOME / "incident"
    team = INCIDENT | {"HSMCTL_SHARED_STATE": lab_bucket.URL}
    ann = team | {"HSMCTL_STATE_HOME": str(folder / "ann")}
    bob = team | {"HSMCTL_STATE_HOME": str(folder / "bob")}
    run(program, "lab", "up", "--hsms", "2", "--azs", "2", "--seed-keys", "2", env=INCIDENT)
    hsm = run(program, "hsm", "list", "-o", "name", env=INCIDENT).split()[-1]
    run(program, "sync", "check", "--via", "login", env=bob)
    run(program, "lab", "fault", "inject", "key-missing", "--hsm", hsm, "--key", "db-kek-000", env=INCIDENT)
    name_password("admin", f"file:{folder}/lab/secrets/admin", folder)
    run(program, "user", "create", "sam", "--role", "crypto-user", "--sink", "ssm:/hsm/sam", env=INCIDENT)
    run(program, "lab", "fault", "inject", "user-missing", "--hsm", hsm, "--user", "sam", env=INCIDENT)
    run(program, "sync", "check", "--via", "lab-node", codes=(1,), env=INCIDENT)
    run(program, "sync", "check", "--via", "login", codes=(1,), env=INCIDENT)
    run(program, "sync", "check", "--via", "login", codes=(1,), env=ann)
    run(program, "lab", "fault", "inject", "client-stale", env=INCIDENT)
    run(program, "client", "check", codes=range(7), env=INCIDENT)
    run(program, "net", "probe", codes=range(7), env=INCIDENT)
    for name, machine in {"alone": INCIDENT, "ann": ann, "bob": bob}.items():
        status = run(program, "status", "--no-reach", "-o", "json", codes=range(7), env=machine)
        (folder / f"{name}-status.json").write_text(status)
        (folder / f"{name}-history.json").write_text(run(program, "sync", "history", "-o", "json", env=machine))
    name_password("sam", "file:secrets/admin", folder)
    runner = team | {"HSMCTL_STATE_HOME": str(folder / "runner")}
    run(program, "key", "list", "--crypto-user", "sam", codes=(4,), env=runner)
    shutil.rmtree(folder / "runner")
    lab_bucket.LabBucket(run(program, "lab", "env", env=INCIDENT)).save(folder / "bucket")
    run(program, "lab", "down", env=INCIDENT)


def leave_owned_findings(program: list[str]) -> None:
    """Leave a finding of a host, of another machine's `local` and of one machine's password, and a roster."""
    folder = HOME / "owners"
    laptop = OWNERS | {"HSMCTL_STATE_HOME": str(folder / "laptop")}
    runner = OWNERS | {"HSMCTL_STATE_HOME": str(folder / "runner")}
    run(program, "lab", "up", "--hsms", "2", "--azs", "2", "--seed-keys", "2", env=OWNERS)
    hsm = run(program, "hsm", "list", "-o", "name", env=OWNERS).split()[-1]
    run(program, "lab", "fault", "inject", "hsm-replaced", "--hsm", hsm, env=OWNERS)
    run(program, "hsm", "wait", env=OWNERS)
    run(program, "sync", "check", "--via", "login", env=OWNERS)
    password_file = folder / "lab" / "secrets" / "ops_cu"
    password = password_file.read_text()
    password_file.write_text("wrong-on-purpose")
    run(program, "sync", "check", "--via", "login", codes=range(1, 7), env=laptop)
    password_file.write_text(password)
    run(program, "lab", "fault", "inject", "client-ca", env=OWNERS)
    run(program, "client", "check", "app1", codes=(1,), env=OWNERS)
    run(program, "client", "check", "local", codes=(1,), env=runner)
    lab_bucket.LabBucket(run(program, "lab", "env", env=OWNERS)).save(folder / "bucket")
    run(program, "lab", "down", env=OWNERS)


def leave_unresolved_problems(program: list[str]) -> None:
    """Leave each problem, and a replaced certificate, on a machine of its own."""
    run(program, "lab", "up", "--hsms", "3", "--azs", "3", "--seed-keys", "2", env=UNRESOLVED)
    lose_a_surplus(program)
    fail_host_tests(program)
    renew_a_certificate(program)
    import_expiring_material(program)
    fail_restore_tests(program)
    run(program, "lab", "down", env=UNRESOLVED)
    shutil.rmtree(UNRESOLVED["HSMCTL_STATE_HOME"])


def unresolved_on(machine: str) -> dict[str, str]:
    """The environment of a machine in `unresolved/`."""
    return UNRESOLVED | {"HSMCTL_STATE_HOME": str(HOME / "unresolved" / machine)}


def lose_a_surplus(program: list[str]) -> None:
    """Let a machine count an extra key on a dead HSM, and delete that HSM without hsmctl."""
    machine = unresolved_on("surplus")
    cluster = run(program, "cluster", "list", "-o", "name", env=UNRESOLVED).strip()
    hsm = run(program, "hsm", "list", "-o", "name", env=UNRESOLVED).split()[-1]
    run(program, "lab", "fault", "inject", "key-sole", "--hsm", hsm, "--key", "db-kek-000", env=UNRESOLVED)
    run(program, "sync", "check", "--via", "control", codes=(0, 1), env=machine)  # an idle lab counts on request
    hide_a_surplus(program, hsm)
    time.sleep(60 - time.time() % 60)  # or the next request replaces those counts
    run(program, "lab", "fault", "inject", "node-down", "--hsm", hsm, env=UNRESOLVED)
    run(program, "lab", "fault", "inject", "hsm-degraded", "--hsm", hsm, env=UNRESOLVED)
    run(program, "sync", "check", "--via", "control", codes=(0, 1), env=machine)
    run(program, "sync", "check", "--via", "control", codes=(0, 1), env=unresolved_on("hidden"))
    cloudhsm = lab_bucket.lab_client(run(program, "lab", "env", env=UNRESOLVED), "cloudhsmv2")
    cloudhsm.delete_hsm(ClusterId=cluster, HsmId=hsm)
    run(program, "hsm", "wait", "--timeout", "1m", env=UNRESOLVED)
    run(program, "client", "configure", "--all", env=UNRESOLVED)


def hide_a_surplus(program: list[str], hsm: str) -> None:
    """Let another machine list a key that one of the other HSMs lacks, and copy that key back."""
    other = next(name for name in run(program, "hsm", "list", "-o", "name", env=UNRESOLVED).split() if name != hsm)
    inject = ("lab", "fault", "inject", "key-missing", "--hsm", other, "--key", "tls-web-001", "-o", "name")
    fault = run(program, *inject, env=UNRESOLVED).strip()
    run(program, "sync", "check", "--via", "login", codes=(1,), env=unresolved_on("hidden"))
    run(program, "lab", "fault", "clear", fault, env=UNRESOLVED)


def fail_host_tests(program: list[str]) -> None:
    """Let one machine find that a host does not connect, and another that its library does not start."""
    fault = run(program, "lab", "fault", "inject", "mtls-demanded", "-o", "name", env=UNRESOLVED).strip()
    run(program, "client", "check", "app1", codes=(1,), env=unresolved_on("connection"))
    run(program, "lab", "fault", "clear", fault, env=UNRESOLVED)
    library_file = HOME / "unresolved" / "lab" / "client" / "opt" / "cloudhsm" / "etc" / "cloudhsm-pkcs11.cfg"
    configuration = library_file.read_text()
    library_file.write_text(configuration.replace('"port": 2223', '"port": 2224'))
    run(program, "client", "check", "app1", codes=(1,), env=unresolved_on("library"))
    library_file.write_text(configuration)


def renew_a_certificate(program: list[str]) -> None:
    """Replace a stored certificate that will have expired when later versions go back to it."""
    machine = unresolved_on("renewal")
    first = str(HOME / "unresolved" / "renewal" / "first.pem")
    renewed = str(HOME / "unresolved" / "renewal" / "renewed.pem")
    run(program, "key", "generate", "EC", "--label", "releases", "--for", "sign", env=machine)
    run(program, "key", "selfsign", "releases", "--subject", "CN=First", "--days", "1", "--out", first, env=machine)
    run(program, "key", "selfsign", "releases", "--subject", "CN=Renewed", "--out", renewed, env=machine)
    run(program, "key", "cert", "import", first, "--key", "releases", env=machine)
    run(program, "key", "cert", "import", renewed, "--key", "releases", "--replace", env=machine)
    Path(first).unlink()
    Path(renewed).unlink()


def import_expiring_material(program: list[str]) -> None:
    """Let a machine note two expiries of key material in KMS, and dismiss one."""
    machine = unresolved_on("expiry")
    run(program, "key", "generate", "AES", "--label", "archive-kek", "--extractable", env=machine)
    for alias in ("archive", "unused"):
        run(program, "kms", "key", "import", "--from", "archive-kek", "--alias", alias, "--expires", "7d", env=machine)
    run(program, "sync", "dismiss", "alias/unused", "--reason", "nobody needs it", env=machine)


def fail_restore_tests(program: list[str]) -> None:
    """Leave a failed restore test that a later one has rechecked, and a failed one of a newer backup."""
    machine = unresolved_on("drills")
    cluster = run(program, "cluster", "list", "-o", "name", env=machine).strip()
    signer = HOME / "unresolved" / "signer.pem"
    subprocess.run(["openssl", "genrsa", "-out", signer, "2048"], check=True)
    run(program, "recovery", "manifest", "--sign", str(signer), env=machine)
    inject = ("lab", "fault", "inject")
    drill = ("backup", "drill", "--confirm", cluster[-6:])
    run(program, *inject, "backup-taken", env=machine)
    fault = run(program, *inject, "backup-key-missing", "--key", "tls-web-001", "-o", "name", env=machine).strip()
    run(program, *drill, codes=(1,), env=machine)
    run(program, "lab", "fault", "clear", fault, env=machine)
    run(program, *drill, env=machine)
    run(program, *inject, "backup-taken", env=machine)
    run(program, *inject, "backup-key-missing", "--key", "tls-web-001", env=machine)
    run(program, *drill, codes=(1,), env=machine)


def begin_repair(program: list[str]) -> None:
    """Leave the repair of an HSM that lacks a key, with its hold and its new HSM."""
    run(program, "lab", "up", "--hsms", "2", "--azs", "2", "--seed-keys", "2", env=REPAIR)
    hsm = run(program, "hsm", "list", "-o", "name", env=REPAIR).split()[-1]
    run(program, "lab", "fault", "inject", "key-missing", "--hsm", hsm, "--key", "db-kek-000", env=REPAIR)
    kill(program, ["done", "wait-hsm"], ["hsm", "replace", hsm, "--repair", "--confirm", hsm[-6:]], REPAIR)
    run(program, "lab", "down", env=REPAIR)


def leave_dead_hsm(program: list[str]) -> None:
    """Leave the note of a dead HSM's extra key, and a new password that has missed that HSM."""
    run(program, "lab", "up", "--hsms", "2", "--azs", "2", "--seed-keys", "2", env=DEAD)
    survivor, hsm = run(program, "hsm", "list", "-o", "name", env=DEAD).split()
    name_password("admin", f"file:{HOME}/dead/lab/secrets/admin", HOME / "dead")
    run(program, "user", "create", "sam", "--role", "crypto-user", "--sink", "ssm:/hsm/sam", env=DEAD)
    run(program, "lab", "fault", "inject", "key-sole", "--hsm", hsm, "--key", "db-kek-000", env=DEAD)
    run(program, "lab", "fault", "inject", "clone-source", "--hsm", survivor, env=DEAD)
    stranger = DEAD | {"HSMCTL_STATE_HOME": str(HOME / "stranger")}
    run(program, "sync", "check", "--via", "control", codes=(1,), env=stranger)  # an idle lab counts on request
    shutil.rmtree(HOME / "stranger")
    time.sleep(60 - time.time() % 60)  # or the next request replaces those counts
    run(program, "lab", "fault", "inject", "node-down", "--hsm", hsm, env=DEAD)
    run(program, "lab", "fault", "inject", "hsm-degraded", "--hsm", hsm, env=DEAD)
    name_password("sam", "ssm:/hsm/sam", HOME / "dead")
    run(program, "user", "change-password", "sam", "--allow-disconnected", "it has leaked", codes=(6,), env=DEAD)
    run(program, "hsm", "replace", hsm, "--repair", "--confirm", hsm[-6:], codes=(6,), env=DEAD)
    run(program, "lab", "down", env=DEAD)


def leave_kept_hsm(program: list[str]) -> None:
    """Leave a repair that has added an HSM, and had no proof for deleting the dead one."""
    run(program, "lab", "up", "--hsms", "2", "--azs", "2", "--seed-keys", "2", env=KEPT)
    hsm = run(program, "hsm", "list", "-o", "name", env=KEPT).split()[-1]
    run(program, "lab", "fault", "inject", "node-down", "--hsm", hsm, env=KEPT)
    run(program, "lab", "fault", "inject", "hsm-degraded", "--hsm", hsm, env=KEPT)
    run(program, "hsm", "replace", hsm, "--repair", "--update-clients", "--confirm", hsm[-6:], codes=(6,), env=KEPT)
    run(program, "lab", "down", env=KEPT)


def miss_a_key(program: list[str]) -> float:
    """Let a machine list a key, and then miss it on every HSM; return when. The lab goes on running."""
    run(program, "lab", "up", "--hsms", "2", "--azs", "2", "--seed-keys", "2", env=GONE)
    run(program, "sync", "check", "--via", "login", env=GONE)
    for hsm in run(program, "hsm", "list", "-o", "name", env=GONE).split():
        run(program, "lab", "fault", "inject", "key-missing", "--hsm", hsm, "--key", "db-kek-000", env=GONE)
    run(program, "sync", "check", "--via", "login", env=GONE)
    return time.time()


def confirm_the_loss(program: list[str], missed_at: float) -> None:
    """Let a copy of that machine call the key lost, and a copy of this one dismiss the loss."""
    folder = HOME / "gone"
    time.sleep(max(0, missed_at + SECONDS_UNTIL_LOST - time.time()))
    shutil.copytree(folder / "gone", folder / "lost")
    run(program, "sync", "check", "--via", "login", codes=(1,), env=GONE | {"HSMCTL_STATE_HOME": str(folder / "lost")})
    shutil.copytree(folder / "lost", folder / "dismissed")
    dismissing = GONE | {"HSMCTL_STATE_HOME": str(folder / "dismissed")}
    run(program, "sync", "dismiss", "lost-keys", "--reason", "nobody needs it", env=dismissing)
    run(program, "lab", "down", env=GONE)


def begin_password_changes(program: list[str]) -> None:
    """Leave a stored and a pending password in each kind of place; each change has a state folder of its own."""
    context = HOME / "lab" / "context.toml"
    settings = context.read_text()
    for user, (place, *moment) in PASSWORDS.items():
        machine = ENVIRONMENT | {"HSMCTL_STATE_HOME": str(HOME / "changing" / user)}
        run(program, "user", "create", user, "--role", "crypto-user", "--sink", place, env=machine)
        name_password(user, place)
        kill(program, moment, ["user", "change-password", user], machine)
    context.write_text(settings)  # or later checks would log in with the half-changed passwords


def begin_cluster_up(program: list[str]) -> None:
    """Leave a `cluster up` that has saved its passwords and created the cluster."""
    run(program, "lab", "up", "--empty", env=UP)
    kill(program, ["done", "create-cluster"], UP_COMMAND.split(), UP)
    run(program, "lab", "down", env=UP)


def kill(program: list[str], moment: list[str], words: list[str], env: Mapping[str, str]) -> None:
    """Run a command until a moment that killed.py knows."""
    python = str(Path(program[0]).with_name("python"))
    run([python, str(Path(__file__).with_name("killed.py")), *moment], *words, codes=(-signal.SIGKILL,), env=env)


def work_in_a_team(program: list[str], cluster: str) -> None:
    """Leave a check, a hold and an interrupted operation in the bucket."""
    bucket = lab_bucket.LabBucket(run(program, "lab", "env"))
    run(program, "sync", "check", "--via", "lab-node", codes=range(7), env=MEMBER)
    run(program, "sync", "hold", "set", cluster, "--reason", "the team is looking into it", env=MEMBER)
    adding = [*program, "hsm", "add", cluster, "--zone", "us-east-1a"]
    interrupt(adding, MEMBER, lambda: b"".join(bucket.objects().values()))
    run(program, "hsm", "wait", cluster)
    bucket.save(HOME / "bucket")


def refuse_a_pin(program: list[str]) -> None:
    """Try to log in with a PIN that is wrong."""
    pin = HOME / "lab" / "secrets" / "ops_cu"
    right = pin.read_text()
    pin.write_text("wrong-on-purpose")
    run(program, "key", "list", "lab", codes=(4,))
    pin.write_text(right)


def remember(program: list[str]) -> None:
    """Open the terminal UI, sort, choose a theme and a rate, and leave."""
    pid, terminal = pty.fork()
    if not pid:
        os.execve(program[0], [*program, "ui", "--lab"], ENVIRONMENT)
    for typed in ("", ":theme nord\r", ":every 60\r", "o", ":sync\r", "q"):
        os.write(terminal, typed.encode())
        until = time.monotonic() + 10
        while select.select([terminal], [], [], max(0, until - time.monotonic()))[0]:
            try:
                os.read(terminal, 1 << 16)
            except OSError:  # it has left
                break
    os.kill(pid, signal.SIGHUP)
    os.waitpid(pid, 0)


def interrupt(command: list[str], env: Mapping[str, str], journal: Callable[[], bytes]) -> None:
    """Kill a command after its first step."""
    before = journal().count(b"step-done")
    with subprocess.Popen(command, env=env) as running:
        while journal().count(b"step-done") == before:
            if running.poll() is not None:
                sys.exit(f"{' '.join(command)} ended before its first step")
            time.sleep(0.05)
        running.kill()


def keep(target: Path, *ours: str) -> None:
    """Copy what was written, with neutral paths of the program; each lab as an archive, which keeps modes."""
    caches = ("ui-last-*", "network-*", "key-labels", "key-names")
    left = shutil.ignore_patterns("*.lock", "lock", "*.log", "known_hosts", "signer.pem", *caches)
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(HOME, target, ignore=left)
    for path in (path for path in target.rglob("*") if path.is_file()):
        content = path.read_bytes()
        for name in ours:
            content = content.replace(name.encode(), b"/opt/hsmctl")
        path.write_bytes(content)
    for lab in LABS:
        folder = target / Path(lab["HSMCTL_LAB_HOME"]).parent.relative_to(HOME)
        shutil.make_archive(str(folder / "lab"), "gztar", folder, "lab")
        shutil.rmtree(folder / "lab")


if __name__ == "__main__":
    main()
