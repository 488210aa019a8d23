"""`cluster up` in memory: what it does from each state, what it refuses before buying, and every interruption."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from support import world
from support.initialization import certificates
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion, Killed
from support.schema_check import validate

from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.base.errors import Conflict, PinRefused
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.settings import Context, ContextKind
from hsmctl.change.rules.operation import StepState
from hsmctl.cluster.io.certificate_rules import in_issuing_order
from hsmctl.cluster.rules.offline_ca import continuation_command
from hsmctl.initialization.cluster_up import ClusterUp
from hsmctl.initialization.rules.up_steps import group_steps_by_stage
from hsmctl.initialization.up_resumption import UpResumption, may_be_replaced
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica


@pytest.fixture
def region(tmp_path: Path) -> EmptyRegion:
    return EmptyRegion(tmp_path)


def test_one_command_makes_a_usable_cluster_and_a_second_changes_nothing(region: EmptyRegion) -> None:
    ran = region.run(*UP, "--admit", "sg-0a", "-o", "json")
    assert ran.code == 0, ran.err
    validate(ran.document, "cluster.up@1")
    region.check_complete()
    assert region.admitted == ["sg-0a"]
    before = ran.err.partition("operation ")[0]
    assert "SHA-256" in before
    assert "+4.80 USD per hour" in before
    records = len(region.journal.written)
    again = region.run(*UP, "--admit", "sg-0a")
    assert (again.code, len(region.journal.written)) == (0, records)
    assert "nothing to change" in again.out
    assert "cannot be changed" in region.run(*UP, "--mode", "non_fips").err
    (cluster,) = region.plane.held.values()
    sick = replace(cluster.hsms[0], state=HsmState.DEGRADED)
    region.plane.held[cluster.cluster_id] = replace(cluster, hsms=(sick, *cluster.hsms[1:]))
    assert f"{sick.hsm_id} is DEGRADED" in region.run(*UP).err


def test_a_login_refused_before_the_user_existed_does_not_block_it(region: EmptyRegion) -> None:
    region.run(*UP)
    (name,) = region.plane.held
    again, replica = EmptyRegion(region.folder), Replica(name="first", cluster_id=name)
    breaker = again.hsmctl(folder=again.folder).breaker
    for user in ("app", "somebody"):
        with pytest.raises(PinRefused), breaker.gate(replica, Login(user=user, password=Secret("early")), 1e12):
            raise PinRefused("login", "refused")
    assert again.run(*UP).code == 0
    assert [each.user for each in breaker.refused_logins() if not each.is_outdated] == ["somebody"]


def test_passwords_are_saved_before_buying_and_the_client_is_ready_before_initializing(region: EmptyRegion) -> None:
    region.run(*UP)
    assert list(group_steps_by_stage(region.hsmctl().operations.all()[0].plan.steps)) == [
        *("Passwords", "Cluster", "First HSM", "Verify hardware", "Sign certificate", "Client host", "Initialize"),
        *("Activate", "Users", "More HSMs", "Sync check"),
    ]


@pytest.mark.parametrize("other_options", [(), ("--second-admin", "ADMIN2")])
def test_it_continues_after_dying_at_any_record(tmp_path: Path, other_options: tuple[str, ...]) -> None:
    whole = EmptyRegion(tmp_path)
    whole.run(*UP)
    for record, written in enumerate(whole.journal.written, 1):
        if written["kind"] == "step-started" or record % (5 if other_options else 3) != 1:
            continue
        region = EmptyRegion(tmp_path)
        region.journal.left = record
        with pytest.raises(Killed):
            region.run(*UP)
        ran = region.run(*UP, *other_options)
        if other_options and "another operation is open" in ran.err:
            ran = region.run(*UP)
        assert ran.code == 0, (record, ran.err)
        region.check_complete()


def test_hsms_are_created_one_at_a_time_if_aws_insists(region: EmptyRegion) -> None:
    region.plane.one_at_a_time = True
    assert region.run(*UP).code == 0
    region.check_complete()


@pytest.mark.parametrize("hsms", [0, 1])
def test_it_finishes_what_another_tool_began(region: EmptyRegion, hsms: int) -> None:
    made = region.plane.create_cluster(hsm_type="hsm2m.medium", subnets="abc", mode="FIPS", tags={"Name": "orders"})
    for _ in range(hsms):
        region.plane.create_hsm(made.cluster_id, world.ZONES[1])
    region.stored.secrets["hsm/app"] = {}
    assert region.run("cluster", "up", made.cluster_id, "--hsms", "3", "--confirm", made.cluster_id).code == 0
    region.check_complete()


def test_it_pauses_for_an_offline_ca(region: EmptyRegion, tmp_path: Path) -> None:
    (tmp_path / "ca.pem").write_text(world.customer_ca())
    offline = (*UP, "--trust-anchor", f"{tmp_path}/ca.pem", "--csr-out", f"{tmp_path}/orders.csr")
    paused = region.run(*offline)
    assert paused.code == 6
    assert "--signed-cert FILE" in paused.out
    assert "CERTIFICATE REQUEST" in (tmp_path / "orders.csr").read_text()
    assert region.run(*offline, "--signed-cert", f"{tmp_path}/ca.pem").code == 0
    region.check_complete()


@pytest.mark.parametrize(
    ("change", "words", "says"),
    [
        ({}, UP[:-2], "--confirm orders"),
        ({}, (*UP[:-1], "rders"), "not confirmed"),
        ({"user": ""}, UP, "no crypto user"),
        ({"clusters": (world.CLUSTER,)}, UP, "would not include the cluster"),
        ({}, (*UP, "--sink", "secretsmanager:hsm/app"), "its own place"),
        ({}, (*UP, "--sink", "vault:admin"), "cannot save a password"),
    ],
)
def test_refusals_come_before_anything_is_bought(region: EmptyRegion, change, words, says: str) -> None:
    ran = region.run(*words, context=replace(CONTEXT, **change))
    assert ran.code
    assert says in ran.err
    assert (region.plane.held, region.stored.secrets) == ({}, {})


def test_a_client_host_is_not_taken_from_another_cluster(region: EmptyRegion) -> None:
    region.clients.hosts["app1"] = ("10.0.0.5",)
    assert "app1 is configured for another cluster: 10.0.0.5" in region.run(*UP).err
    assert not region.plane.held
    assert region.run(*UP, "--switch-client", "that cluster is deleted").code == 0


def test_a_chain_is_put_in_order_and_anything_else_is_unchanged() -> None:
    root = certificates.root("root", world.NOW)
    middle = root.below("middle", world.NOW)
    lowest = middle.below("lowest", world.NOW)
    ordered = lowest.pem + middle.pem + root.pem
    for given in (ordered, root.pem + middle.pem + lowest.pem, middle.pem + root.pem + lowest.pem + root.pem):
        assert in_issuing_order(given) == ordered
    for given in (root.pem + lowest.pem, "no certificate"):
        assert in_issuing_order(given) == given


def test_the_passwords_of_another_cluster_get_a_warning(region: EmptyRegion) -> None:
    assert "same password" not in region.run(*UP).err
    (first,) = region.plane.held
    own = replace(CONTEXT, password=Source(SourceKind.SECRETS_MANAGER, ("hsm/{cluster}/app",)))
    plan = region.run("cluster", "up", "staging", "--dry-run", context=own).out
    assert f"admin gets the same password as on {first}" in plan
    assert "app gets the same password" not in plan


@pytest.mark.parametrize(
    ("options", "context", "says"),
    [
        ((), replace(CONTEXT, password=None), "no crypto user"),
        (("--second-admin", "app", "--second-sink", "secretsmanager:hsm/other"), CONTEXT, "its own name"),
    ],
)
def test_nothing_is_bought_unless_each_user_has_a_name_and_a_password(
    region: EmptyRegion, options: tuple[str, ...], context: Context, says: str
) -> None:
    ran = region.run(*UP, *options, context=context)
    assert says in ran.err
    assert region.plane.held == {}


def test_nothing_is_bought_if_the_context_trusts_another_ca(region: EmptyRegion) -> None:
    other_ca = region.folder / "other-ca.pem"
    other_ca.write_text(certificates.root("other", world.NOW).pem)
    ran = region.run(*UP, context=replace(CONTEXT, customer_ca=other_ca))
    assert "is a different CA" in ran.err, ran.err
    assert region.plane.held == {}, ran.err


def test_a_deleted_cluster_leaves_its_name_free_and_an_unknown_id_is_no_name(region: EmptyRegion) -> None:
    old = region.plane.create_cluster(hsm_type="hsm2m.medium", subnets="abc", mode="FIPS", tags={"Name": "orders"})
    region.plane.held[old.cluster_id] = replace(old, state=ClusterState.DELETED)
    service = region.hsmctl().use(ClusterUp)
    assert service.find("orders") is None
    with pytest.raises(Conflict):
        service.find("cluster-a2b3c4d5e6z")


def test_only_an_open_operation_of_the_same_name_is_continued(region: EmptyRegion) -> None:
    region.journal.left = 4
    with pytest.raises(Killed):
        region.run(*UP)
    assert region.hsmctl().use(UpResumption).find_interrupted("orders") is not None
    assert region.hsmctl().use(UpResumption).find_interrupted("staging") is None
    assert region.run(*UP).code == 0
    assert region.hsmctl().use(UpResumption).find_interrupted("orders") is None


@pytest.mark.parametrize(
    ("action", "state", "replaceable"),
    [
        ("create-cluster", StepState.UNCERTAIN, False),
        ("wait-cluster", StepState.UNCERTAIN, False),
        ("create-hsm", StepState.UNCERTAIN, False),
        ("wait-hsm", StepState.UNCERTAIN, False),
        ("create-hsm", StepState.FAILED, True),
        ("add-user", StepState.UNCERTAIN, True),
    ],
)
def test_no_new_plan_takes_over_while_aws_may_be_creating_something(action, state, replaceable) -> None:
    next_step = SimpleNamespace(step=SimpleNamespace(action=action), state=state)
    later_step = SimpleNamespace(step=SimpleNamespace(action="create-hsm"), state=StepState.UNCERTAIN)
    assert may_be_replaced(SimpleNamespace(left=(next_step, later_step))) is replaceable


def test_nothing_is_bought_without_a_ca_or_a_place_for_the_admins_password(region: EmptyRegion) -> None:
    in_aws = replace(CONTEXT, kind=ContextKind.AWS)
    assert "no CA given" in region.run(*UP, context=in_aws).err
    new_ca = (*UP, "--ca-key-out", f"{region.folder}/new/ca.key")
    assert "nowhere to save" in region.run(*new_ca, context=replace(in_aws, passwords={})).err
    assert (region.plane.held, region.stored.secrets) == ({}, {})


def test_nothing_is_bought_if_the_file_of_a_new_ca_exists(region: EmptyRegion) -> None:
    key = region.folder / "ca.key"
    key.write_text("another key")
    ran = region.run(*UP, "--ca-key-out", str(key))
    assert str(key) in ran.err
    assert key.read_text() == "another key"
    assert region.plane.held == {}


def test_a_complete_cluster_keeps_its_hsms_and_accepts_its_own_mode(region: EmptyRegion) -> None:
    region.run(*UP)
    ran = region.run("cluster", "up", "orders", "--hsms", "2", "--mode", "fips")
    assert ran.code == 0, ran.err
    assert "its 3 HSMs are all kept" in ran.err, ran.err
    region.check_complete()


@pytest.mark.parametrize(
    ("options", "context", "warning"),
    [
        (("--hsms", "1"), CONTEXT, "with one HSM"),
        (("--skip-identity", "a test cluster"), CONTEXT, "stays marked UNVERIFIED"),
        ((), replace(CONTEXT, passwords={"admin": CONTEXT.passwords["admin"]}), "adds a second admin"),
    ],
)
def test_the_plan_warns_only_of_what_applies(region: EmptyRegion, options, context: Context, warning: str) -> None:
    dry_run = ("cluster", "up", "orders", "--dry-run")
    assert warning not in region.run(*dry_run).out
    assert warning in region.run(*dry_run, *options, context=context).out


def test_status_goes_on_after_the_pause_as_it_began(region: EmptyRegion, tmp_path: Path) -> None:
    (tmp_path / "ca.pem").write_text(world.customer_ca())
    options = ("--sink", "ssm:/other/admin", "--skip-identity", "untrusted")
    paused = region.run(*UP, *options, "--trust-anchor", f"{tmp_path}/ca.pem", "--csr-out", f"{tmp_path}/orders.csr")
    assert "+1.60 USD" in paused.err
    assert "a second plan adds 2 more HSMs" in paused.err
    (cluster,) = region.plane.held.values()
    (pause,) = region.hsmctl().operations.all()
    command = continuation_command(cluster, [pause])
    assert command in region.run("status").out
    assert command.options["--skip-identity"] == "untrusted"
    continued = region.run(*command.words[:-1], f"{tmp_path}/ca.pem", "--confirm", "orders")
    assert "ACTIVE with 3 HSMs" in continued.out, continued.err
    assert "/other/admin" in region.stored.parameters

    earlier_steps = tuple(replace(step, inputs={}) for step in pause.plan.steps)
    of_earlier_release = replace(pause, plan=replace(pause.plan, steps=earlier_steps))
    assert continuation_command(cluster, [of_earlier_release]).endswith(
        "orders --hsms 3 --trust-anchor FILE --signed-cert FILE"
    )


def test_subnets_that_do_not_exist_are_the_only_complaint(region: EmptyRegion) -> None:
    ran = region.run(*UP, "--subnet", "subnet-x", "--subnet", "subnet-y")
    assert ran.code == 5
    assert "unknown subnets: subnet-x, subnet-y" in ran.err
    assert "offline CA" not in ran.err
    assert "its HSMs are none" not in ran.err


@pytest.mark.parametrize("public", [(), ("subnet-b",)])
def test_a_subnet_with_a_route_to_the_internet_gets_a_warning(region: EmptyRegion, public: tuple[str, ...]) -> None:
    region.grounds = replace(region.grounds, public=public)
    ran = region.run(*UP[:-2], "--dry-run")
    assert ("from subnet-b to an internet gateway" in ran.out + ran.err) is bool(public)
