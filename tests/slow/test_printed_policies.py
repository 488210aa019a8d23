"""Each command runs under the policy that `iam policy` prints for it, and no request of it is denied."""

from functools import cache

import boto3
import pytest
from support.aws.attached_policies import AttachedPolicies
from support.forked_runs import ANY, Operator, hsmctl, shell
from support.lab.rehearsal import rehearsal
from support.verb_table import VERBS

pytestmark = [pytest.mark.slow, pytest.mark.release(share=1)]

READS = """
viewer status
viewer status --host -o wide
provisioner doctor
viewer timeline
viewer cluster list
viewer cluster show lab
viewer cluster wait lab
viewer cluster capacity lab
viewer cluster what-if lab
viewer cluster init status lab
viewer hsm list
viewer hsm wait lab
viewer backup list
viewer backup show {backup}
viewer backup inspect {backup}
viewer backup check
viewer client list
viewer client check
viewer net explain
viewer net collect --out network.json
viewer net exposure
viewer net links
viewer net probe
viewer user list
viewer quorum status
viewer mtls status
viewer login status
viewer sync check
viewer sync watch --count 1
viewer sync evidence --out evidence.json
viewer sync history
viewer sync report
viewer sync hold list
viewer operation list
viewer journal verify
viewer team status
viewer team online
viewer token list
viewer token show
viewer kms store list
viewer kms key list
viewer integration list
viewer? integration show web
viewer? integration check web
viewer? operation show 01
viewer config check
viewer config show
viewer login reset
viewer token doctor
viewer? quorum token
viewer metrics write metrics.prom --sync-every 5m
viewer metrics targets
viewer iam policy viewer
backup backup copy {backup} --to us-west-2
viewer recovery report lab
viewer recovery manifest lab --sign signer.pem
auditor posture check
auditor posture report --out report.html
auditor posture snapshot --out posture.json
auditor posture diff posture.json
"""
KEYS = """
scaler key generate AES --label data --extractable
scaler key generate EC --label signer --for sign
viewer key list --all-users
viewer key find data
viewer key show data
viewer key lint
viewer key inventory
viewer key cert list
viewer key export signer --out signer.pub
viewer key csr signer --subject CN=a --out signer.csr
viewer key sign signer signer.pub --out signer.sig
viewer key verify signer signer.pub --signature signer.sig
viewer key encrypt data signer.pub --algorithm aes-gcm --out data.enc
viewer key decrypt data data.enc --algorithm aes-gcm --out data.dec
scaler key generate GENERIC --label hmac --for hmac
viewer key mac hmac signer.pub --out data.mac
viewer key selfsign signer --subject CN=a --out signer.crt
viewer? key issue signer signer.csr --ca-cert signer.crt --out issued.crt
viewer? key data-key generate data --out data.key
viewer? key data-key decrypt data data.key --plaintext data.plain
scaler? key cert import anchor.pem --label anchor
viewer? key cert export anchor --out exported.pem
scaler key generate AES --label kek --for kek
scaler key wrap data --by kek --out data.wrapped
scaler key unwrap data.wrapped --by kek --kind aes --label unwrapped
scaler? key import signer.pem --label imported
scaler key set data extractable=false
scaler? key bench --seconds 0.1 --processes 1
scaler? sync repair data --set wrap=true
scaler? sync dismiss data --reason test
viewer? sync diff lab lab
scaler? integration plan web --host app1 --product nginx --server-name a.test --key signer --self-signed
scaler? integration apply web --host app1 --product nginx --server-name a.test --key signer --self-signed
scaler? integration remove web
scaler key rotate signer --rename-old former
scaler key rename former old
scaler key disable old
scaler key enable old
scaler key delete old --now test
provisioner user create ann --role crypto-user --sink secretsmanager:hsm/ann
provisioner user change-password ann
provisioner user change-password admin
scaler sync canary --crypto-user ann
scaler key share signer --with ann
scaler key unshare signer --with ann
provisioner? user unlock ann
provisioner? user repair ann
provisioner? user replicate ann
provisioner user delete ann
provisioner? user mfa remove admin
provisioner? user mfa enrol admin --key signer.pem --dry-run
provisioner quorum register admin --key signer.pem
provisioner? quorum set user 2
provisioner? quorum delete
provisioner mtls register anchor.pem
provisioner? mtls enforce
provisioner? mtls release
provisioner? mtls deregister 0x01
scaler? operation resume 01
scaler? operation abandon 01 --reason test
scaler? journal accept --reason test
scaler? team unlock lab --reason test
scaler sync hold set lab --reason test
scaler sync hold release lab --reason test
"""
KMS = """
scaler key generate AES --label data --extractable
kms kms key import --from data --alias imported --expires 30d
kms kms key import --from data --into imported --expires 60d
viewer kms store preflight lab
kms kms store create store --cluster lab
kms kms store connect store
viewer kms store show store
kms kms key create --alias stored
viewer kms key usage stored
viewer status
kms kms key disable stored
kms kms key enable stored
break-glass kms key delete stored --now test
kms kms key undelete stored
kms kms store disconnect store
kms kms store repair store --new-password
break-glass? kms store delete store
"""
CLUSTERS = """
backup backup retain {backup}
backup backup release {backup}
backup backup share {backup} --with 444455556666
backup backup unshare {backup}
backup backup delete {backup}
backup backup restore {backup}
provisioner cluster tag lab owner=payments
provisioner cluster untag lab owner
break-glass cluster modify lab --retention 30
scaler client configure app1
scaler client install-ca app1
scaler? client fix --all
scaler client add app1
scaler hsm add lab --update-clients
scaler hsm remove {hsm} --update-clients
scaler hsm replace {hsm} --update-clients
scaler cluster scale lab --to 3 --update-clients
drill recovery manifest lab --sign signer.pem
scaler hsm add lab --update-clients
drill backup drill lab
drill? recovery clean
provisioner cluster create --tag Name=spare {subnets}
scaler hsm add spare
provisioner cluster init csr spare --out spare.csr
provisioner cluster init verify spare
provisioner cluster init sign spare {ca}
provisioner cluster init submit spare
provisioner? cluster init run spare {ca}
provisioner? cluster activate spare
provisioner? client remove app1 --cluster lab
scaler cluster scale spare --to 0 --allow-outage test
break-glass cluster delete spare
provisioner? cluster up third --hsms 1 {subnets} {ca} --switch-client test
scaler team offline --reason test
"""
JOBS = {"reads": READS, "keys": KEYS, "kms": KMS, "clusters": CLUSTERS}
"""Each line has a policy and a command. With `?`, the command may be refused, after the requests of its plan."""
NOT_RUN = {
    "make no request": (
        "completion, explain, help, version, kms choose, posture verify, quorum sign, integration guide, config init, "
        "config get-contexts, config path, config set, config unset, config use-context, metrics container, "
        "metrics cronjob, metrics dashboard, metrics deployment, metrics rules, metrics unit"
    ),
    "do not end, and use the services of other commands": "ui, metrics serve, key ssh-agent",
    "need a second kind of token": "key copy, key derive",
    "other name": "backup undelete, hsm create, hsm delete, user mfa enroll",
    "runs under the policy in cli/test_config_setup_live.py": "config setup",
}
CHECK_CODES = (0, 1, 6)
REFUSAL_CODES = (4, 5)
PASSPHRASE = "of-the-ca-key"
OPERATOR = Operator({"": PASSPHRASE}, confirms=True)


def steps(job):
    return [line.split(" ", 1) for line in job.strip().splitlines()]


def keep_everything_in_aws(lab):
    """Move the passwords to Secrets Manager and Parameter Store, and the state to S3."""
    client = boto3.Session().client
    secrets = lab.folder / "lab" / "secrets"
    client("secretsmanager").create_secret(Name="hsm/app", SecretString=(secrets / "ops_cu").read_text())
    client("ssm").put_parameter(Name="/hsm/admin", Value=(secrets / "admin").read_text(), Type="SecureString")
    client("s3").create_bucket(Bucket="ops")
    encryption = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}]}
    client("s3").put_bucket_encryption(Bucket="ops", ServerSideEncryptionConfiguration=encryption)
    hsmctl(
        "config set password secretsmanager:hsm/app passwords.admin ssm:/hsm/admin state s3://ops/hsmctl canary true"
        " passwords.ann secretsmanager:hsm/ann passwords.kmsuser secretsmanager:hsm/kms"
    )


def test_every_command_is_run():
    lines = [f"{line} " for job in JOBS.values() for _, line in steps(job)]
    missing = {verb for verb in VERBS if not any(line.startswith(f"{verb} ") for line in lines)}
    assert missing == {verb for verbs in NOT_RUN.values() for verb in verbs.split(", ")}


@pytest.mark.parametrize("job", JOBS)
def test_no_request_is_denied(job):
    with rehearsal() as lab:
        keep_everything_in_aws(lab)
        new_ca = "req -x509 -newkey rsa:2048 -nodes -keyout signer.pem -out anchor.pem -subj /CN=CA -days 4000"
        shell(
            f"umask 077; openssl {new_ca}; openssl pkcs8 -topk8 -in signer.pem -out ca.pem -passout pass:{PASSPHRASE}"
        )
        for _ in range(2):
            hsmctl("lab fault inject backup-taken")
        words = {
            "ca": "--ca-key ca.pem --ca-cert anchor.pem",
            "backup": hsmctl("backup list -o name").out.split()[-1],
            "subnets": " ".join(f"--subnet {subnet}" for subnet in lab.settings["subnets"].values()),
        }
        printed = cache(lambda role: hsmctl(f"iam policy {role}").out)
        policies = AttachedPolicies(lab.folder, lab.settings["account_id"])
        faults = []
        for role, line in steps(JOBS[job]):
            if "{hsm}" in line:
                words["hsm"] = hsmctl("hsm list lab -o name").out.split()[0]
            policies.attach(printed(role.rstrip("?")))
            ended = hsmctl(line.format(**words), ANY, operator=OPERATOR, prepare=policies.enforce)
            if line.startswith("user create"):  # a policy covers the passwords of the crypto users that exist
                printed.cache_clear()
            is_excused = role.endswith("?") and ended.code in REFUSAL_CODES
            if policies.denied or not (ended.code in CHECK_CODES or is_excused):
                said = ended.text.rpartition("\x1b[K")[2][-400:]
                faults.append(f"{role} {line}: exit {ended.code}, denied {sorted(policies.denied)}\n{said}")
        assert not faults, "\n".join(faults)
