"""What `cluster up` and `cluster init` find out before they buy or initialize, and again when they are resumed."""

import shlex
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from support import world
from support.aws.memory_secrets import refusal
from support.changes.ordinary_world import SecurityGroup
from support.host.memory_clients import MemoryConsole, MemoryConsoles
from support.initialization import certificates
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion, Killed

from hsmctl.app import forms
from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import Conflict, Denied, Unreachable, UsageError
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.host.io.cli_version import read_version
from hsmctl.host.rules.probe import ProbeAnswer
from hsmctl.initialization.io.hardware_identity import HardwareRoots
from hsmctl.initialization.rules.admission import will_admit
from hsmctl.net.rules.finding import Direction, FindingCode, make_finding
from hsmctl.screens.frame.command_form import typed_values

WITH_SOURCE = replace(CONTEXT, clients=(ClientEntry(name="app1", host="app1", source="10.0.1.5"),))
ACL = make_finding(FindingCode.NACL_FWD_INGRESS_DENY, Direction.FORWARD, "rule 50 denies it.", evidence=(), fix="aws")
WAIVED = ("--allow-unreachable", "it does not listen yet")
OPEN = "open to takeover"


class Region(EmptyRegion):
    """Its outside can be replaced part by part."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.outside = {}

    def stand_in(self, connection) -> None:
        super().stand_in(connection)
        connection.outside.update(self.outside)

    def states(self) -> list[ClusterState]:
        return [cluster.state for cluster in self.plane.clusters()]

    def with_release(self, release: str) -> None:
        console = MemoryConsole(self.plane.hsms, "", "app1")
        console.version = lambda **_: release
        self.consoles = MemoryConsoles(self.plane.hsms)
        self.consoles.open = lambda *_: nullcontext(console)

    def kill_before(self, action: str, *words: str, context=CONTEXT) -> None:
        """Run a command whose process dies instead of starting the first step with this action."""
        append = self.journal.append

        def dying(kind, fields):
            if kind == "step-started" and fields["action"] == action:
                raise Killed
            append(kind, fields)

        self.journal.append = dying
        with pytest.raises(Killed):
            self.run(*words, context=context)
        self.journal.append = append

    def operation_ids(self) -> list[str]:
        return [operation.operation_id for operation in self.hsmctl().operations.all()]

    def by_hand(self) -> str:
        """An uninitialized cluster with one HSM."""
        made = self.plane.create_cluster(hsm_type="hsm2m.medium", subnets="abc", mode="FIPS", tags={"Name": "orders"})
        self.plane.create_hsm(made.cluster_id, world.ZONES[0])
        self.plane.clusters()
        return made.cluster_id

    def offline(self) -> tuple[str, ...]:
        """The options of an offline CA that has signed."""
        (self.folder / "ca.pem").write_text(world.customer_ca())
        (self.folder / "signed.pem").write_text(certificates.root("first", world.NOW).pem)
        return "--trust-anchor", f"{self.folder}/ca.pem", "--signed-cert", f"{self.folder}/signed.pem"


@pytest.fixture
def region(tmp_path: Path) -> Region:
    return Region(tmp_path)


def test_nothing_is_bought_unless_the_cli_starts_even_with_a_waiver(region: Region) -> None:
    region.plane.hsms.down["app1"] = Unreachable("app1", "no terminal")
    assert "cloudhsm-cli does not start on app1" in region.run(*UP, *WAIVED).err
    assert (region.states(), region.stored.secrets) == ([], {})


def test_activation_without_a_terminal_stops_and_goes_on_after_it_was_typed(region: Region) -> None:
    region.plane.hsms.has_interactive_mode = False
    region.plane.hsms.has_terminal = False
    stopped = region.run(*UP)
    assert "activation will stop" in stopped.out + stopped.err
    assert "type `cluster activate`; give admin the password in" in stopped.err
    region.plane.hsms.has_terminal = True
    assert region.run(*UP).code == 0


def test_cluster_activate_works_without_an_interactive_mode(region: Region) -> None:
    name = region.by_hand()
    assert region.run("cluster", "init", name, "--confirm", name[-6:], *WAIVED).code == 0
    region.plane.hsms.has_interactive_mode = False
    sinks = ("--sink", f"file:{region.folder}/admin", "--second-sink", f"file:{region.folder}/admin2")
    assert region.run("cluster", "activate", name, *sinks, "--confirm", name[-6:]).code == 0


def test_a_crypto_user_without_a_password_is_not_advised_again(region: Region) -> None:
    refusal = region.run(*UP, context=replace(CONTEXT, password=None)).err
    assert "set password " in refusal
    assert "set user " not in refusal


def test_an_old_cli_is_refused_and_an_unsupported_one_is_named(region: Region) -> None:
    region.with_release("5.8.0")
    assert "too old" in region.run(*UP).err
    assert region.states() == []
    region.with_release("5.12.0")
    plan = region.run(*UP, "--dry-run")
    assert plan.code == 0
    assert "no longer supported" in plan.out


@pytest.mark.parametrize("printed", ["cloudhsm-cli 5.17.2\r\n", "Welcome to Ubuntu 22.04.3\r\ncloudhsm-cli 5.17.2\r\n"])
def test_the_release_is_read_among_other_lines(printed: str) -> None:
    parts = iter((printed.encode(), b""))
    assert read_version(SimpleNamespace(receive=lambda _: next(parts)), 0) == "5.17.2"


def test_a_cli_that_prints_no_release_has_not_started() -> None:
    parts = iter((b"Ubuntu 22.04.3\n/opt/cloudhsm/bin/cloudhsm-cli: libc.so.6: version `GLIBC_2.39' not found\n", b""))
    with pytest.raises(Conflict, match="GLIBC"):
        read_version(SimpleNamespace(receive=lambda _: next(parts)), 0)


def test_a_blocked_path_is_refused_and_an_unknown_one_only_warns(region: Region) -> None:
    open_path = region.path
    region.path = replace(open_path, blocked_by=ACL)
    assert "app1 cannot reach the subnets: rule 50" in region.run(*UP, context=WITH_SOURCE).err
    assert region.states() == []
    assert region.run(*UP, *WAIVED, "--dry-run", context=WITH_SOURCE).code == 0
    for unknown, says in ((replace(open_path, doubt=ACL), "may not reach"), (Denied("ec2"), "was not checked")):
        region.path = unknown
        plan = region.run(*UP, "--dry-run", context=WITH_SOURCE)
        assert plan.code == 0, plan.err
        assert says in plan.out, plan.err


def test_the_host_must_be_one_that_the_group_will_allow(region: Region) -> None:
    dry_run = (*UP, *region.offline(), "--dry-run")
    in_aws = replace(WITH_SOURCE, kind=ContextKind.AWS)
    assert region.run(*dry_run, context=in_aws).code == 0
    assert region.run(*dry_run, "--admit", "sg-0a", context=in_aws).code == 0
    assert "will not allow app1" in region.run(*dry_run, "--admit", "10.9.0.0/16", context=in_aws).out
    without_source = region.run(*dry_run, context=replace(in_aws, clients=()))
    assert without_source.code == 5
    assert "will not allow app1" in without_source.out


def test_a_host_can_be_admitted_while_the_plan_pauses_for_an_offline_ca(region: Region) -> None:
    in_aws = replace(CONTEXT, kind=ContextKind.AWS)
    anchor = region.offline()[:2]
    plan = region.run(*UP, *anchor, "--csr-out", f"{region.folder}/orders.csr", "--dry-run", context=in_aws)
    assert plan.code == 0, plan.err
    assert "will not allow app1" in plan.out, plan.err


@pytest.mark.parametrize(
    ("sources", "prefix", "names", "admitted"),
    [
        (["10.0.0.0/16"], "10.0.1.5/32", (), True),
        (["i-1"], "10.0.1.5/32", ("sg-1", "i-1"), True),
        (["10.1.0.0/16", "fd00::/8", "sg-2"], "10.0.1.5/32", ("sg-1",), False),
        ([], "", None, False),
        (["10.0.0.0/16"], "", None, None),
        (["10.0.1.0/24"], "10.0.0.0/16", (), None),
        (["sg-2"], "10.0.1.5/32", None, None),
        (["pl-1"], "10.0.1.5/32", (), None),
    ],
)
def test_admission_is_known_only_from_what_was_read(sources, prefix, names, admitted) -> None:
    assert will_admit(sources, prefix, names) is admitted


def test_the_hsm_quota_refuses_and_its_documented_default_warns(region: Region) -> None:
    dry_run = ("cluster", "up", "orders", "--dry-run", "--hsms")
    plan = region.run(*dry_run, "29")
    assert plan.code == 0
    assert "0 of 6 HSMs" in plan.out
    assert "maximum of 28" in plan.out
    region.grounds = replace(region.grounds, documented=False)
    assert region.run(*dry_run, "6").code == 0
    assert region.run(*dry_run, "7").code == 5
    region.plane.held[world.CLUSTER] = world.three_hsms()
    assert "quota is too low: 3 of 6 HSMs" in region.run(*dry_run, "4").out


@pytest.mark.parametrize("answer", [ProbeAnswer.TIMED_OUT, ProbeAnswer.REFUSED])
def test_no_cluster_is_initialized_that_its_host_cannot_reach(region: Region, answer: ProbeAnswer) -> None:
    region.port_answer = answer
    ran = region.run(*UP)
    assert "port 2223" in ran.err
    assert OPEN not in ran.err
    assert region.states() == [ClusterState.UNINITIALIZED]
    assert region.run(*UP, *WAIVED).code == 0
    region.check_complete()


def test_a_port_that_cannot_be_tested_only_warns(region: Region) -> None:
    region.port_answer = ProbeAnswer.FAILED
    ran = region.run(*UP)
    assert ran.code == 0
    assert "could not be tested" in ran.err


def test_a_blocked_path_is_waived_also_by_a_reason_that_is_given_with_the_confirmation(region: Region) -> None:
    region.path = replace(region.path, blocked_by=ACL)
    region.port_answer = ProbeAnswer.TIMED_OUT
    connection = region.hsmctl(context=WITH_SOURCE, folder=region.folder)
    region.stand_in(connection)
    form = forms.form(("cluster", "up"))
    plan = forms.fill(connection, form, typed_values(form, shlex.join(UP[2:-2]))).plan
    list(connection.operations.apply(plan.with_waivers(dict([WAIVED])), playbook_of(connection, plan.noun)))
    assert region.states() == [ClusterState.ACTIVE]


def test_cluster_init_says_first_that_no_host_is_free_and_its_advice_takes_none(region: Region) -> None:
    name = region.by_hand()
    init = ("cluster", "init", name, "--confirm", name[-6:])
    region.clients.hosts["app1"] = ("10.0.0.5",)
    plan = region.run(*init, "--dry-run").out
    assert "which no client host of the context could activate" in plan.splitlines()[0]
    assert "config set clients.NAME.host HOST" in plan

    assert region.run(*init, *WAIVED).code == 0
    region.plane.hsms.down["app1"] = Unreachable("app1", "it serves another cluster")
    sinks = ("--sink", f"file:{region.folder}/admin", "--second-sink", f"file:{region.folder}/admin2")
    activation = region.run("cluster", "activate", name, *sinks, "--dry-run")
    assert "config set clients.NAME.host HOST" in activation.out
    assert "client fix app1" not in activation.out


def test_cluster_activate_advises_client_add_only_for_a_host_that_is_not_admitted(region: Region) -> None:
    name = region.by_hand()
    assert region.run("cluster", "init", name, "--confirm", name[-6:]).code == 0
    region.plane.hsms.down["app1"] = Unreachable("app1", "no HSM answers")
    group = region.outside[AwsClusterGroups] = SecurityGroup()
    context = replace(world.aws_context(), clients=WITH_SOURCE.clients, passwords=CONTEXT.passwords)
    activate = ("cluster", "activate", name, "--dry-run")
    assert "next: hsmctl client add app1" in region.run(*activate, context=context).out
    group.admit(None, ["10.0.1.5/32"])
    assert "next: hsmctl client fix app1" in region.run(*activate, context=context).out


def test_an_activation_is_resumed_after_a_saved_password_could_not_be_read_back(region: Region) -> None:
    name = region.by_hand()
    assert region.run("cluster", "init", name, "--confirm", name[-6:]).code == 0
    get_secret_value = region.stored.get_secret_value

    def denied_once_written(**request):
        if "hsm/admin" in region.stored.secrets:
            raise refusal("AccessDeniedException")
        return get_secret_value(**request)

    region.stored.get_secret_value = denied_once_written
    assert "secret hsm/admin was written, but" in region.run("cluster", "activate", "--confirm", name[-6:]).err
    region.stored.get_secret_value = get_secret_value
    assert region.run("operation", "resume", region.operation_ids()[-1], "--confirm", name[-6:]).code == 0
    assert region.states() == [ClusterState.ACTIVE]


def test_cluster_init_has_the_same_proofs_and_ends_with_the_risk(region: Region) -> None:
    name = region.by_hand()
    init = ("cluster", "init", name, "--confirm", name[-6:])
    region.plane.hsms.down["app1"] = Unreachable("app1", "no terminal")
    assert "does not start" in region.run(*init).err
    assert region.run(*init, *WAIVED, "--dry-run").code == 0
    region.plane.hsms.down.clear()
    region.port_answer = ProbeAnswer.TIMED_OUT
    assert "port 2223" in region.run(*init).err
    assert "port 2223" in region.run("cluster", "init", "submit", *init[2:]).err
    assert region.states() == [ClusterState.UNINITIALIZED]
    assert OPEN in region.run(*init, *WAIVED).out.splitlines()[0]
    assert OPEN in region.run("cluster", "init", "status", name).out.splitlines()[0]
    assert OPEN in region.run("cluster", "activate", name, "--sink", "vault:a").err.splitlines()[0]


def test_whatever_leaves_a_cluster_open_says_so_first(region: Region) -> None:
    region.kill_before("activate", *UP)
    (operation_id,) = region.operation_ids()
    region.plane.hsms.down["app1"] = Unreachable("app1", "no answer")
    for words in (UP, (*UP, "--hsms", "2", "--dry-run"), ("operation", "resume", operation_id)):
        ran = region.run(*words)
        first_line = ran.out or ran.err[ran.err.index("hsmctl: ") :]
        assert OPEN in first_line.splitlines()[0]
    assert OPEN in region.run(*UP, "-o", "json").err.splitlines()[-1]
    assert OPEN in region.run("operation", "abandon", operation_id, "--reason", "a test").out.splitlines()[0]
    region.plane.hsms.down.clear()
    finished = region.run(*UP)
    assert finished.code == 0
    assert OPEN not in finished.out


def test_ctrl_c_and_the_commands_that_only_look_name_an_open_cluster_first(region: Region) -> None:
    append = region.journal.append

    def interrupted(kind, fields):
        if kind == "step-started" and fields["action"] == ClusterAction.ACTIVATE:
            raise KeyboardInterrupt
        append(kind, fields)

    region.journal.append = interrupted
    last_words = region.run(*UP).err.splitlines()[-6:]
    assert [OPEN in line for line in last_words] == [True, *[False] * 5]
    assert last_words[1].startswith("▲ Stopped: Bring up orders")
    assert "operation resume" in last_words[-2]
    for words in (("status",), ("cluster", "show"), ("client", "check"), ("client", "configure", "app1")):
        assert OPEN in region.run(*words).out.splitlines()[0]
        assert OPEN in region.run(*words, "-o", "json").document["warnings"][0]
    for state, code in (("initialized", 0), ("active", 3)):
        waited = region.run("cluster", "wait", "--for", state, "--timeout", "1s")
        last_words = waited.err[waited.err.index("hsmctl: ") :].splitlines()
        assert waited.code == code
        assert OPEN in last_words[0]


def test_a_resumed_operation_does_not_create_a_second_cluster_of_its_name(region: Region) -> None:
    region.kill_before("create-cluster", *UP)
    region.by_hand()
    assert "named orders exists" in region.run("operation", "resume", *region.operation_ids(), *UP[-2:]).err
    assert len(region.states()) == 1


def test_the_same_command_finishes_the_cluster_that_a_colleague_has_begun(region: Region) -> None:
    region.kill_before("create-cluster", *UP)
    region.by_hand()
    assert region.run(*UP).code == 0
    region.check_complete()


def test_the_same_command_goes_on_after_a_colleague_has_initialized_the_cluster(region: Region) -> None:
    region.kill_before("initialize-cluster", *UP)
    region.plane.initialize(*region.plane.held, "", "")
    assert region.run(*UP).code == 0
    region.check_complete()


@pytest.mark.parametrize("says", ["configured for another cluster", "does not start", "cannot reach the subnets"])
def test_a_resumed_operation_checks_host_and_path_again(region: Region, says: str) -> None:
    region.kill_before("create-hsm", *UP, context=WITH_SOURCE)
    if says == "configured for another cluster":
        region.clients.hosts["app1"] = ("10.0.0.5",)
    elif says == "does not start":
        region.plane.hsms.down["app1"] = Unreachable("app1", "no terminal")
    else:
        region.path = replace(region.path, blocked_by=ACL)
    assert says in region.run(*UP, context=WITH_SOURCE).err
    assert not any(cluster.hsms for cluster in region.plane.held.values())


def test_a_waiver_can_be_added_while_an_hsm_is_awaited(region: Region) -> None:
    region.kill_before("wait-hsm", *UP)
    assert region.run(*UP, *WAIVED).code == 0
    region.check_complete()


def test_a_new_ca_is_kept_when_the_command_is_run_again(region: Region, tmp_path_factory) -> None:
    passphrase = region.folder / "passphrase"
    passphrase.write_text("a long passphrase")
    passphrase.chmod(0o600)
    key = tmp_path_factory.mktemp("ca") / "ca.key"
    new_ca = ("--ca-key-out", str(key), "--ca-passphrase-file", str(passphrase))
    name = region.by_hand()
    key.write_text("another key")
    assert str(key) in region.run(*UP, *new_ca).err
    assert (key.read_text(), region.operation_ids()) == ("another key", [])
    region.ceremonies.keep(name, {"new-ca.pem": "the certificate of that key"})
    assert region.run(*UP, *new_ca, "--dry-run").code == 0


def test_nothing_is_bought_with_a_trust_anchor_that_cloudhsm_refuses(region: Region) -> None:
    region.outside[CertificateChecker] = CertificateChecker()
    options = region.offline()
    (region.folder / "ca.pem").write_text(certificates.root("leaf", world.NOW, ca=False).pem)
    assert "is not a CA" in region.run(*UP, *options[:2], "--csr-out", f"{region.folder}/csr").err
    assert region.states() == []


def test_nothing_is_bought_without_usable_hardware_roots(region: Region) -> None:
    def refuse() -> None:
        raise UsageError("aws-root.pem", "it has no certificate")

    for verifier, says in ((None, "no root certificates"), (SimpleNamespace(check_roots=refuse), "aws-root.pem")):
        region.outside[HardwareRoots] = SimpleNamespace(verifier=lambda _, verifier=verifier: verifier)
        assert says in region.run(*UP).err
        assert region.states() == []


def test_the_certificate_of_an_offline_ca_is_shown_and_can_be_signed_again(region: Region) -> None:
    name = region.by_hand()
    options = region.offline()
    assert "the cluster's certificate is issued by" in region.run(*UP, *options, "--dry-run", "-o", "wide").out
    region.kill_before("initialize-cluster", *UP, *options)
    longer = certificates.root("second", world.NOW).pem
    (region.folder / "signed.pem").write_text(longer)
    assert region.run(*UP, *options).code == 0
    assert region.ceremonies.document(name, "signed.pem") == longer


def test_a_missing_intermediate_is_named() -> None:
    root = certificates.root("root", world.NOW)
    middle = root.below("middle", world.NOW)
    with pytest.raises(Conflict, match="its issuer, CN=middle, is missing"):
        CertificateChecker().check_anchor(middle.below("lowest", world.NOW).pem + root.pem, world.NOW)


def test_steps_are_printed_once_and_finishing_a_cluster_is_no_drift(region: Region) -> None:
    region.by_hand()
    ran = region.run(*UP, "-o", "wide", context=replace(CONTEXT, managed_by="terraform"))
    assert ran.code == 0
    assert ran.err.count("test the login of admin2") == 1
    assert "drift" not in ran.err
