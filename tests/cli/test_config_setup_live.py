"""`config setup` on a lab that is reached as AWS is: two client hosts, and two crypto users with keys."""

import os
import re
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace

import boto3
import pytest
from support.aws.attached_policies import AttachedPolicies
from support.forked_runs import data, hsmctl, shell
from support.lab.rehearsal import rehearsal

from hsmctl.app.setup.dialog import Answers
from hsmctl.app.setup.service import Setup
from hsmctl.base.errors import ExitCode, Interrupted
from hsmctl.base.secret import SourceKind
from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import read, settings_for
from hsmctl.connection import Connection
from hsmctl.net.io.aws_network import AwsNetwork, InstanceDetails
from hsmctl.net.rules.aws_query import NetworkFailure

pytestmark = [pytest.mark.extended, pytest.mark.xdist_group("config-setup")]
OPS_CU = "file:lab/secrets/ops_cu"
BILLING = "file:billing.pin"
NO_PASSWORDS = (ExitCode.PARTIAL,)


@pytest.fixture(scope="module")
def lab():
    with rehearsal("--hsms 2 --seed-keys 1 --clients 2 --delay 0") as lab:
        hsmctl(f"user create billing --role crypto-user --sink {BILLING}")
        hsmctl(f"config set passwords.billing {BILLING}")
        hsmctl("key generate AES --label invoices --crypto-user billing")
        (lab.folder / "wrong.pin").write_text("not-the-password")
        (lab.folder / "wrong.pin").chmod(0o600)
        yield lab


@pytest.fixture
def path(lab, tmp_path, monkeypatch):
    monkeypatch.setenv("HSMCTL_CONFIG", str(tmp_path / "config.toml"))
    monkeypatch.setenv("HSMCTL_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("HSMCTL_CONTEXT")
    return tmp_path / "config.toml"


@dataclass
class Script:
    """Answers in their order, each after a word of its question; at their end, Ctrl-C."""

    answers: list
    can_ask: bool = True
    told: list = field(default_factory=list)

    def ask(self, question):
        if not self.answers:
            raise Interrupted(question.text)
        word, answer = self.answers.pop(0)
        assert word in question.text, self.told
        return answer

    def tell(self, mark, text, fix=""):
        self.told.append(f"{mark.glyph} {text}")


def set_up(*answers, outside=()):
    script = Script(list(answers))

    def connect(settings):
        return Connection(settings, pytest.fail, outside=dict(outside))

    result = Setup(script, Answers(), connect, os.environ).run(Flags(), lambda _: None)
    assert not script.answers
    return result, "\n".join(script.told)


def test_options_alone_lead_to_a_check_of_all_keys(lab, path):
    sources = f"--password-source ops_cu={OPS_CU} --password-source Billing={BILLING}"
    result = data(f"config setup --host app1 {sources} --test-passwords")
    assert [check["all_keys"] for check in result["checks"]] == [True]
    assert result["omissions"] == []
    context = read(path)["prod"]
    assert context.read_only
    assert context.account_id == lab.settings["account_id"]
    assert context.clients[0].source == lab.settings["clients"][0]["source"]
    assert context.customer_ca.read_text() == (lab.folder / "lab/ca/customer-ca.pem").read_text()


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("", ExitCode.PARTIAL),
        (f"--host app1 --password-source ops_cu={OPS_CU} --test-passwords", ExitCode.PARTIAL),
        (f"--host app1 --password-source ops_cu={OPS_CU} --password-source billing=prompt", ExitCode.PARTIAL),
        (f"--host app1 --password-source ops_cu={OPS_CU} --password-source billing={BILLING}", ExitCode.OK),
    ],
    ids=["no host", "a password is missing", "nobody can type it", "no password is tried"],
)
def test_a_script_gets_the_exit_code_of_the_next_check(path, options, code):
    ended = hsmctl(f"config setup {options}", (code,))
    assert ("? " in ended.out) is (code is ExitCode.PARTIAL)
    hsmctl("sync check -c prod", (code,))


def test_an_interrupted_setup_goes_on_and_tries_no_password_unasked(path):
    with pytest.raises(Interrupted):
        set_up(
            ("Which", "1"), ("recorded", ""), ("of ops_cu", "hunter2"), ("of ops_cu", "file:wrong.pin"), ("Test", "y")
        )
    assert read(path)["prod"].clients[0].name == "app1"
    assert read(path)["prod"].password is None

    result, told = set_up(
        ("Which", ""), ("of ops_cu", OPS_CU), ("Test", ""), ("billing", "file:wrong.pin"), ("Test", "n")
    )
    assert "hunter2" not in told
    assert result.exit_code == ExitCode.OK  # a refused login would make the check incomplete
    assert not result.checks[0].all_keys
    assert ["No password of billing was tried" in omission.says for omission in result.omissions] == [True]

    before = path.read_text()
    result, _ = set_up(("Which", "app2"), ("Log in as ops_cu, billing", "n"))
    assert result.exit_code == ExitCode.OK
    assert path.read_text().startswith(before)
    assert [client.name for client in read(path)["prod"].clients] == ["app1", "app2"]

    result, _ = set_up(("Log in as", "y"), ("current password of billing", BILLING), ("Test", "y"))
    assert result.checks[0].all_keys


def test_skipping_every_password_keeps_a_user_until_another_gets_one(path):
    result, _ = set_up(("Which", "1"), ("recorded", "skip"), ("ops_cu", "skip"), ("billing", "skip"))
    assert result.exit_code == hsmctl("sync check -c prod").code
    context = read(path)["prod"]
    assert context.user == "ops_cu"
    assert context.password is None
    assert not any(context.checked_users)

    set_up(("Which", ""), ("recorded", "skip"), ("ops_cu", "skip"), ("billing", BILLING), ("Test", "y"))
    assert read(path)["prod"].user == "billing"


def test_a_host_that_cannot_be_reached_leads_back_to_the_choice(path):
    set_up(("Which", "127.0.0.1:1"), ("Which", "1"), ("recorded", "skip"), ("ops_cu", "skip"), ("billing", "skip"))
    assert [client.name for client in read(path)["prod"].clients] == ["app1"]


def logins(path):
    return {client.name: client.host for client in read(path)["prod"].clients}


def test_the_other_hosts_are_recorded_by_the_printed_command(path):
    assert "--record-host all" in hsmctl("config setup --host app1", NO_PASSWORDS).err
    assert "app9: it is not among" in hsmctl("config setup --record-host app9", (ExitCode.PARTIAL,)).err
    assert "Not recorded" not in hsmctl("config setup --record-host all", NO_PASSWORDS).err
    assert list(logins(path)) == ["app1", "app2"]
    assert not logins(path)["app2"]
    assert "app2" in hsmctl("net explain -c prod").out


def test_all_hosts_get_a_login(path):
    hsmctl("config setup --host all --timeout 5m", NO_PASSWORDS)
    assert logins(path) == {"app1": "app1", "app2": "app2"}


def test_a_stopped_instance_is_offered_only_for_its_path(lab, path):
    network = Connection(settings_for(read(lab.config)["prod"], Flags(), os.environ), pytest.fail).use(AwsNetwork)
    running, stopped = (client["source"] for client in lab.settings["clients"])
    details = network.instances("us-east-1", [running]) | {stopped: InstanceDetails(name="app2", state="stopped")}
    assert details[running].state == "running"
    outside = {AwsNetwork: SimpleNamespace(calls=0, read=network.read, instances=lambda *_: details)}
    set_up(("log in", "all"), ("recorded", "typo"), ("recorded", "1"), ("ops_cu", ""), ("billing", ""), outside=outside)
    assert not logins(path)["app2"]


def test_a_missing_permission_costs_the_proposal_of_hosts(path):
    denial = NetworkFailure(action="ec2:DescribeNetworkInterfaces", why="denied", denied=True)
    network = SimpleNamespace(calls=0, read=lambda _: denial, instances=lambda *_: denial)
    result, told = set_up(("SSH name", "app1"), ("ops_cu", "skip"), ("billing", ""), outside={AwsNetwork: network})
    assert "ec2:DescribeNetworkInterfaces" in told
    assert [omission.says for omission in result.omissions] == [
        "The keys of ops_cu are only counted",
        "The keys of billing are only counted",
    ]


def test_an_option_that_does_not_work_fails_the_run(path):
    ended = hsmctl(f"config setup --password-source nobody={BILLING}", (ExitCode.PARTIAL,))
    assert "no working client host" in ended.err
    assert "hunter2" not in hsmctl("config setup --password-source ops_cu=hunter2", (ExitCode.USAGE,)).text
    assert not read(path)["prod"].clients


def test_the_cluster_is_found_past_a_denied_region(path, monkeypatch):
    fault_id = data("lab fault inject region-denied --region us-west-2", "fault_id")
    monkeypatch.setenv("AWS_REGION", "us-west-2")
    ended = hsmctl("config setup", NO_PASSWORDS)
    assert "us-west-2 (cloudhsm:DescribeClusters denied by a service control policy)" in ended.err
    assert read(path)["prod"].region == "us-east-1"
    hsmctl(f"lab fault clear {fault_id}")


def test_the_printed_policies_are_enough_from_an_empty_home(lab, path, monkeypatch):
    aws = boto3.Session()
    ops_password = (lab.folder / "lab/secrets/ops_cu").read_text().strip()
    billing_password = (lab.folder / "billing.pin").read_text().strip()
    aws.client("secretsmanager").create_secret(Name="hsm/ops", SecretString=ops_password)
    aws.client("ssm").put_parameter(Name="/hsm/billing", Value=billing_password, Type="SecureString")
    role = AttachedPolicies(path.parent, lab.settings["account_id"])
    run = partial(hsmctl, prepare=role.enforce)
    sources = "--password-source ops_cu=secretsmanager:hsm/ops --password-source billing=ssm:/hsm/billing"
    options = f"--emulator --ssh-config {lab.settings['ssh_config']} --host app1"
    setup = f"config setup {options} {sources} --test-passwords"

    hsmctl("lab fault inject zone-unsupported")
    monkeypatch.delenv("HSMCTL_LAB_HOME")  # it would choose the lab's own context
    role.attach(hsmctl("iam policy viewer").out)
    advice = re.findall(r"hsmctl (.*iam policy .*)", run(setup, (ExitCode.PARTIAL,)).err)[-1]
    role.attach(run(advice).out)
    assert not role.allows("secretsmanager:PutSecretValue")
    assert not role.allows("ssm:PutParameter")
    run(setup)
    assert re.search(r"in all \d+ keys of 2 crypto users", run("sync check").out)
    assert not role.denied

    run("config set read_only false")
    role.attach(run("iam policy scaler").out)
    run("key generate EC --label receipts")
    run(f"key sign receipts {path} --out receipts.sig")
    assert "does not list CloudHSM in us-east-1b" not in run("hsm add").err  # it has an HSM there
    assert "--zone us-east-1a" in run("hsm add --zone us-east-1b", (ExitCode.CONFLICT,)).err
    monkeypatch.undo()
    hsmctl("lab fault clear --all")
    assert not role.denied


@pytest.mark.slow
def test_a_new_cluster_does_not_get_the_passwords_and_hosts_of_the_first(lab, path, monkeypatch):
    set_up(
        ("Which", "app1"), ("recorded", "skip"), ("ops_cu", OPS_CU), ("Test", "y"), ("billing", BILLING), ("Test", "y")
    )
    with monkeypatch.context() as operator:
        operator.setenv("HSMCTL_CONFIG", str(lab.config))
        hsmctl("lab fault inject backup-taken")
        backup = hsmctl("backup list -o name -c prod").out.split()[0]
        hsmctl(f"cluster create --from-backup {backup} --tag Name=copy -c prod")
        hsmctl("cluster scale copy --to 2 -c prod")
        copy_id = data("cluster show copy -c prod", "cluster_id")
    configure = lab.installation("app2").bin / "configure-cli"
    shell(f"ssh -F {lab.settings['ssh_config']} app2 {configure} --cluster-id {copy_id} --region us-east-1")

    answers = [("Which", ""), ("Which", "app2"), ("Log in as", "y"), ("ops_cu", OPS_CU), ("Test", "y"), ("billing", "")]
    result, _ = set_up(*answers)
    (section,) = read(path)["prod"].cluster.values()
    assert section.clients == ("app2",)
    assert section.passwords["billing"].kind is SourceKind.PROMPT
    assert [check.all_keys for check in result.checks] == [True, False]
