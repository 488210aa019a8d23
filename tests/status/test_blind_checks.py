"""Every check of the command tree is run where it can see nothing, and none passes for what it has not seen.

A new check is tried without a change here. If it may pass although it is blind in one way, a table below must say why.
"""

import re
import shutil
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from pathlib import Path
from tempfile import mkdtemp

import pytest
from support.changes.failing_reads import Failure, Requests
from support.command_run import SCRATCH, Ran
from support.healthy.checks import IN_THE_TREE, state_intent
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import SHAPES, Shape
from support.integration.service_world import MemoryServiceHost, ServiceWorld
from support.net.probing_host import ProbingHost
from support.recovery.drill_world import DrillWorld
from support.world import CLUSTER

from hsmctl.aws.key_store_listing import AwsKeyStores
from hsmctl.base.errors import Denied, ExitCode, UsageError
from hsmctl.cluster.rules.past_drills import DRILL_RECORD_KIND
from hsmctl.host.rules.probe import ProbeAnswer
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.posture.rules.judge import EVERY_RULE
from hsmctl.recovery.manifests import Manifests
from hsmctl.token.rules.key import Key

pytestmark = pytest.mark.extended

OF_AWS = {"backup check", "cluster capacity", "cluster init status", "net exposure", "recovery report"}
"""They are only about what AWS reports, and what earlier commands have recorded."""
OF_PATHS = {"net explain", "net links", "net probe"}
SAYS_IT_COUNTS = {"status"}
"""It never lists keys or asks a host, and says so."""
NEEDS_NO_KEYS = {*OF_AWS, *OF_PATHS, *SAYS_IT_COUNTS, "client check"}
MAY_PASS = {
    "no password": NEEDS_NO_KEYS,
    "no host": {*OF_AWS, *SAYS_IT_COUNTS},
    "a user without keys": {*NEEDS_NO_KEYS, "posture diff", "sync canary"},
}
NOT_RUN = {
    "posture verify": "it reads only files; tests/posture/test_report.py gives it an unknown key",
    "integration check": "it needs a server and a real token, which the last test of this file gives it",
}
CHECKS = [check for check in IN_THE_TREE if check not in NOT_RUN]


def network(*kinds: str) -> set[str]:
    return {f"AwsNetwork.read {kind}" for kind in kinds}


COUNTS = "AwsMetrics.samples_across"
"""Needless if every crypto user has listed its keys."""
POLICIES = {"consoles.open.anchors", "consoles.open.quorum", "consoles.open.login.enforcement"}
BEYOND_THE_GROUP = network("Vpcs", "Subnets", "RouteTables", "ClientVpnEndpoints")
"""They only tell which way a source takes that the security group admits."""
NEEDLESS_READS = {
    "client check": {"clients.python"},
    "cluster what-if": {COUNTS, *POLICIES, *network("Vpcs"), "aws.plane.backups"},
    "key lint": {COUNTS},
    "net explain": network("Vpcs"),
    "net exposure": BEYOND_THE_GROUP | network("NetworkAcls"),
    "net links": network("Vpcs", "NetworkAcls", "SecurityGroups"),
    "net probe": network("Vpcs", "Subnets", "RouteTables", "NetworkAcls", "SecurityGroups", "NetworkInterfaces"),
    "posture diff": {COUNTS, *BEYOND_THE_GROUP},
    "status": network("Vpcs"),
}
"""The reads without which a check has still seen all that its verdict is about, if the client is in the HSMs' VPC."""
KEY_RULES = {rule for rule in EVERY_RULE if rule.startswith("KY-")}
USER_RULES = {rule for rule in EVERY_RULE if rule.startswith("US-")}
OF_THE_DESCRIPTION = {"AV-02", "AV-07", "AV-08", "AV-10", "BK-02", "CR-01", "CR-02", "CR-03", "CR-04"}
"""The rules that need only the cluster's description, or files of this machine."""


class Denials(Requests):
    """Denies every read of some kinds, and notes the kinds that are asked for."""

    def __init__(self, denies: Callable[[str], bool]) -> None:
        super().__init__(failure=Failure.REFUSED)
        self._denies = denies
        self.kinds: set[str] = set()

    def send(self, name: str, target: str, *, is_write: bool, by_botocore: bool = False) -> None:
        kind = f"{name} {target.split()[0]}" if name.startswith("AwsNetwork") else name
        self.kinds.add(kind)
        if self._denies(kind):
            raise self._error(name, by_botocore=by_botocore)


class OnlyProbes(ProbingHost):
    """A client host that reaches every HSM, and lets nobody look at its servers."""

    answer = ProbeAnswer.OPEN

    def shared(self, name: str, *_: object, **__: object) -> None:
        raise Denied(name, "the login was refused")


class ReportedToken(list[Key]):
    """The keys of a token that begins empty. cloudhsm-cli reports each new one on every HSM."""

    def __init__(self, world: ShapedWorld) -> None:
        super().__init__()
        self._contents = world.contents

    def extend(self, keys: Iterable[Key]) -> None:
        (key,) = keys
        self.append(key)
        object_class, key_id, label = key.identity
        attributes = {"class": object_class, "id": f"0x{key_id.hex()}"}
        self._contents.keys += (
            ReportedKey(reference="0x99", label=label.decode(), coverage="full", attributes=attributes),
        )


@cache
def passed_restore_test() -> tuple[Path, list[Mapping[str, object]]]:
    """Return the folder of the manifests, and the journal's records, after the cluster's backup has passed a test."""
    world = DrillWorld(Path(mkdtemp(dir=SCRATCH.parent)))
    assert world.sign().code == world.drill().code == ExitCode.OK
    records = [record for record in world.journal.written if record["kind"] == DRILL_RECORD_KIND]
    return world.hsmctl(folder=world.folder).use(Manifests).folder, records


class BlindWorld(ShapedWorld):
    """Nobody types a password here, and the token counts the keys of all users."""

    def __init__(self, shape: Shape, folder: Path, denies: Callable[[str], bool] = lambda _: False) -> None:
        self.denials = Denials(denies)
        super().__init__(shape, Path(mkdtemp(dir=folder)))
        self.prober = OnlyProbes()
        self.tokens.hidden = len(self.contents.keys) - len(self.tokens.held[self.cluster.cluster_id])

    def hsmctl(self, context=None, **more):
        def ask(prompt):
            raise UsageError(prompt, "there is no terminal")

        return super().hsmctl(context, **more, ask=ask)

    def stand_in(self, connection) -> None:
        super().stand_in(connection)
        connection.outside[AwsKeyStores] = connection.key_stores
        self.denials.watch(connection)
        connection.key_stores = connection.outside.pop(AwsKeyStores)

    def check(self, check: str, *options: str) -> Ran:
        self._prepare(check)
        ran = self.run(*check.split(), *options)
        assert "bug in hsmctl" not in ran.err, ran.err
        return ran

    def _prepare(self, check: str) -> None:
        """Give a check what it needs to pass if it can see."""
        if check == "posture diff":
            self.run("posture", "snapshot", "--baseline")
        elif check == "sync canary":
            self.run("config", "set", "canary", "true")
            self.tokens.held[CLUSTER] = ReportedToken(self)
        elif check == "recovery report":
            manifests, records = passed_restore_test()
            shutil.copytree(manifests, self.hsmctl(self.context, folder=self.folder / "state").use(Manifests).folder)
            self.journal.written += records

    def rules(self, outcome: str) -> set[str]:
        rows = self.check("posture check", "-o", "json").document["data"]["rules"]
        return {row["rule"] for row in rows if row["outcome"] == outcome}


def blind_world(blindness: str, folder: Path) -> BlindWorld:
    if blindness == "no host":
        return BlindWorld(SHAPES["no-host"], folder)
    if blindness == "a user without keys":
        return BlindWorld(Shape(has_keys=False, has_other_team=True), folder)
    world = BlindWorld(SHAPES["plain"], folder)
    world.config.write_text(re.sub(r"password = .*\n", "", world.config.read_text()))
    return world


def test_the_exceptions_are_checks_of_the_command_tree() -> None:
    assert {*NOT_RUN, *NEEDLESS_READS}.union(*MAY_PASS.values()) <= {*IN_THE_TREE}


@pytest.mark.parametrize("blindness", MAY_PASS)
def test_only_a_check_that_is_about_something_else_passes(blindness: str, tmp_path: Path) -> None:
    passing = {check for check in CHECKS if blind_world(blindness, tmp_path).check(check).code == ExitCode.OK}
    assert passing == MAY_PASS[blindness]


@pytest.mark.parametrize("check", [check for check in CHECKS if check != "posture check"])  # see its rules below
def test_no_check_passes_while_a_read_that_it_needs_is_denied(check: str, tmp_path: Path) -> None:
    assert BlindWorld(SHAPES["plain"], tmp_path, lambda _: True).check(check).code != ExitCode.OK
    world = BlindWorld(SHAPES["plain"], tmp_path)
    seeing = world.check(check)
    assert seeing.code == ExitCode.OK, seeing.out + seeing.err
    worlds = {kind: BlindWorld(SHAPES["plain"], tmp_path, kind.__eq__) for kind in world.denials.kinds}
    passing = {kind for kind, blind in worlds.items() if blind.check(check).code == ExitCode.OK}
    assert passing == NEEDLESS_READS.get(check, set())


@pytest.mark.parametrize(
    ("blindness", "unseen"),
    [
        ("no password", {"AV-03", *KEY_RULES}),
        ("no host", {"AV-03", "AV-09", "CR-05", *KEY_RULES, *USER_RULES}),
        ("a user without keys", {"AV-03", *KEY_RULES}),
    ],
)
def test_the_audit_calls_the_rules_unknown_whose_subject_it_cannot_see(blindness, unseen, tmp_path: Path) -> None:
    assert blind_world(blindness, tmp_path).rules("unknown") >= unseen


def test_an_audit_that_may_only_describe_the_cluster_passes_no_other_rule(tmp_path: Path) -> None:
    world = BlindWorld(SHAPES["plain"], tmp_path, lambda kind: not kind.endswith((".clusters", ".caller")))
    assert world.rules("kept") == OF_THE_DESCRIPTION


@pytest.mark.parametrize("has_own_user", [True, False])
def test_rules_about_keys_that_the_operator_has_left_out_are_not_checked(has_own_user, tmp_path: Path) -> None:
    world = BlindWorld(Shape(has_keys=False, has_other_team=True, has_own_user=has_own_user), tmp_path)
    assert world.run("config", "set", "count_only_users", "payments").code == ExitCode.OK
    assert world.rules("not-applicable") >= KEY_RULES
    for ran in (world.check("key lint"), world.check("posture check", "--rule", "KY-01")):
        assert ran.code == ExitCode.OK, ran.out + ran.err
        assert "✓" not in ran.out, ran.out + ran.err
        assert "not checked" in ran.out, ran.out + ran.err
    report = world.folder / "report.html"
    assert "1 key not seen" in world.run("posture", "report", "--out", str(report)).out
    assert "1 key not seen" in report.read_text()


@pytest.mark.parametrize("has_other_team", [True, False])
def test_the_audit_of_synchronization_passes_without_a_login_if_the_sync_check_does(has_other_team, tmp_path) -> None:
    world = BlindWorld(Shape(has_keys=False, has_other_team=has_other_team, has_own_user=False), tmp_path)
    assert world.run("config", "set", "count_only_users", "payments").code == ExitCode.OK
    assert world.check("sync check").code == ExitCode.OK
    audit = world.check("posture check", "--rule", "AV-03")
    assert audit.code == ExitCode.OK, audit.out


def test_a_lint_of_one_user_passes_only_if_that_user_has_keys(tmp_path: Path) -> None:
    options = ("--crypto-user", "crypto_user")
    assert blind_world("a user without keys", tmp_path).check("key lint", *options).code == ExitCode.PARTIAL
    assert BlindWorld(SHAPES["team-without-password"], tmp_path).check("key lint", *options).code == ExitCode.OK


def test_the_step_of_the_sync_check_also_lets_a_simulation_pass(tmp_path: Path) -> None:
    world = blind_world("a user without keys", tmp_path)
    assert state_intent(world, world.check("sync check"))
    assert world.check("cluster what-if").code == ExitCode.OK


def test_a_simulation_passes_with_counts_if_the_operator_asks_for_no_more(tmp_path: Path) -> None:
    world = blind_world("no host", tmp_path)
    assert world.check("cluster what-if", "--via", "control").code == ExitCode.OK
    assert world.run("config", "set", "cluster.orders.count_only", "true").code == ExitCode.OK
    assert world.check("cluster what-if").code == ExitCode.OK


def test_a_simulation_passes_for_a_cluster_without_crypto_users(tmp_path: Path) -> None:
    assert BlindWorld(Shape(has_own_user=False, has_keys=False), tmp_path).check("cluster what-if").code == ExitCode.OK


def test_the_users_are_exported_as_csv(tmp_path: Path) -> None:
    assert "crypto_user,crypto-user,false,,,full," in BlindWorld(Shape(), tmp_path).run("user", "list", "-o", "csv").out


class NoServiceHost(MemoryServiceHost):
    def names(self) -> tuple[str, ...]:
        return ()


class BlindServiceWorld(ServiceWorld):
    denials = Denials(lambda _: False)

    def hsmctl(self, context=None, **named):
        connection = super().hsmctl(context, **named)
        self.denials.watch(connection)
        return connection

    def passes(self, denies: Callable[[str], bool] = lambda _: False) -> bool:
        self.denials = Denials(denies)
        ran = self.run("integration", "check")
        assert "bug in hsmctl" not in ran.err, ran.err
        return ran.code == ExitCode.OK


def test_an_integration_passes_only_if_its_host_and_its_key_were_seen(tmp_path: Path) -> None:
    world = BlindServiceWorld(tmp_path)
    with world.real.stack:
        assert not world.passes(), "there is no integration"
        world.do("integration apply web --server-name a.test --generate ec --self-signed --product nginx")
        assert world.passes()
        assert {kind for kind in world.denials.kinds if world.passes(kind.__eq__)} == set()
        host, world.host = world.host, NoServiceHost()
        assert not world.passes()
        world.host = host
        (tmp_path / "pin").unlink()
        assert not world.passes()
