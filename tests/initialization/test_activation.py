"""Tests that each admin password is saved before it is set on the HSM, also if the process dies, and nowhere else."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
from support import world
from support.cluster.plan_world import opened
from support.command_run import hsmctl
from support.world import CLUSTER, three_hsms

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.errors import Conflict, Denied, Unreachable, UsageError
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.change.rules.operation import OperationState
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.connection import Connection
from hsmctl.initialization.activation import Activations
from hsmctl.initialization.io.activation import CliActivation
from hsmctl.password.io.storage import password_storage
from hsmctl.password.passwords import PASSWORD_LENGTH, new_password


class Killed(BaseException):
    """Ends the process."""


@dataclass
class FakeActivation:
    """Implements Activation with one HSM in memory."""

    plane: world.FakePlane
    passwords: dict[str, str] = field(default_factory=dict)
    logins: list[str] = field(default_factory=list)
    activations: int = 0

    def host(self, cluster: Cluster) -> str:
        return "app1"

    def activate(self, cluster: Cluster, password: Secret) -> None:
        if self.passwords:
            raise Conflict("already activated")
        self.activations += 1
        self.passwords["admin"] = password.reveal()
        self.plane.held[CLUSTER] = replace(self.plane.held[CLUSTER], state=ClusterState.ACTIVE)

    def is_activated(self, cluster: Cluster) -> bool:
        return bool(self.passwords)

    def login(self, cluster: Cluster, admin: str, password: Secret) -> None:
        if self.passwords.get(admin) != password.reveal():
            raise Denied("wrong password")
        self.logins.append(admin)

    def create_admin(self, cluster: Cluster, admin: str, password: Secret, name: str, new: Secret) -> None:
        self.login(cluster, admin, password)
        if name in self.passwords:
            raise Conflict("it exists")
        self.passwords[name] = new.reveal()

    def list_admins(self, cluster: Cluster) -> tuple[str, ...]:
        return tuple(self.passwords)


class MortalJournal(world.MemoryJournal):
    """A journal whose process dies before or after one of its records is written."""

    left, late = 0, False

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        self.left -= 1
        if self.left == 0 and not self.late:
            raise Killed
        super().append(kind, fields)
        if self.left == 0:
            raise Killed


def initialized() -> Cluster:
    cluster = world.three_hsms()
    return replace(cluster, state=ClusterState.INITIALIZED, hsms=cluster.hsms[:1])


def prepared(folder: Path) -> tuple[world.World, Connection, FakeActivation]:
    outside = world.World(plane=world.FakePlane(initialized()), journal=MortalJournal())
    connection = outside.hsmctl(folder=folder)
    hsm = FakeActivation(outside.plane)
    connection.outside[CliActivation] = hsm
    return outside, connection, hsm


def run(connection: Connection, folder: Path) -> None:
    """Activate, or resume an open activation."""
    open_ones = [each for each in connection.operations.all() if each.state is OperationState.OPEN]
    playbook = playbook_of(connection, "cluster")
    if open_ones:
        list(connection.operations.resume(open_ones[0].operation_id, playbook, confirmed=True))
    elif connection.account.cluster_or_only(None).state is ClusterState.INITIALIZED:
        words = (f"file:{folder / 'admin'}", f"file:{folder / 'anna'}")
        list(
            connection.operations.apply(
                connection.use(Activations).plan(connection.account.cluster_or_only(None), *words, "anna"), playbook
            )
        )


def test_both_passwords_are_saved_and_both_logins_tested(tmp_path: Path) -> None:
    outside, connection, hsm = prepared(tmp_path)
    run(connection, tmp_path)
    for name, file in (("admin", "admin"), ("anna", "anna")):
        assert (tmp_path / file).read_text() == hsm.passwords[name] + "\n"
        assert (tmp_path / file).stat().st_mode & 0o777 == 0o600
    assert hsm.passwords["admin"] != hsm.passwords["anna"]
    assert hsm.logins == ["admin", "admin", "anna"]
    written = json.dumps(list(outside.journal.records()))
    assert not any(password in written for password in hsm.passwords.values())


def test_a_crash_at_any_record_loses_no_password(tmp_path: Path) -> None:
    (tmp_path / "whole").mkdir()
    outside, connection, _ = prepared(tmp_path / "whole")
    run(connection, tmp_path / "whole")
    for place in range(1, len(outside.journal.written) + 1):
        for late in (False, True):
            folder = tmp_path / f"{place}-{late}"
            folder.mkdir()
            outside, connection, hsm = prepared(folder)
            assert isinstance(outside.journal, MortalJournal)
            outside.journal.left, outside.journal.late = place, late
            with pytest.raises(Killed):
                run(connection, folder)
            outside.journal.left = 0
            run(connection, folder)
            assert hsm.activations == 1
            assert {name: (folder / name).read_text().strip() for name in ("admin", "anna")} == hsm.passwords


def test_the_password_stays_saved_if_the_answer_is_lost(tmp_path: Path) -> None:
    _, connection, hsm = prepared(tmp_path)
    activate = hsm.activate

    def lost(cluster: Cluster, password: Secret) -> None:
        activate(cluster, password)
        raise Unreachable("no answer")

    hsm.activate = lost  # type: ignore[method-assign]
    with pytest.raises(Unreachable):
        run(connection, tmp_path)
    run(connection, tmp_path)
    assert (hsm.activations, hsm.logins[-1]) == (1, "anna")


@pytest.mark.parametrize(
    ("first", "second", "name", "says"),
    [
        ("", "file:/x", "anna", "--sink is missing"),
        ("file:/x", "", "anna", "must be saved in different places"),
        ("file:/x", "file:/x", "anna", "must be saved in different places"),
        ("file:/x", "file:/y/../x", "anna", "must be saved in different places"),
        ("file:/x", "file:/y", "admin", "differ from admin"),
        ("file:/x", "file:/y", "Admin", "differ from admin"),
        *(("file:/x", "file:/y", name, "letters, digits and underscores") for name in ("a:b", "anna-b", "", "a" * 32)),
        ("paper", "file:/y", "anna", "not a file"),
    ],
)
def test_two_places_and_a_valid_second_name_are_needed(
    first: str, second: str, name: str, says: str, tmp_path: Path
) -> None:
    _, connection, hsm = prepared(tmp_path)
    with pytest.raises(UsageError, match=says):
        connection.use(Activations).plan(connection.account.cluster_or_only(None), first, second, name)
    assert hsm.activations == 0


def test_the_second_admin_is_planned_with_the_name_that_cloudhsm_stores(tmp_path: Path) -> None:
    _, connection, _ = prepared(tmp_path)
    places = (f"file:{tmp_path / 'admin'}", f"file:{tmp_path / 'anna'}")
    plan = connection.use(Activations).plan(connection.account.cluster_or_only(None), *places, "Anna")
    assert "create a second admin, anna" in [step.says for step in plan.steps]


def test_an_existing_password_file_is_not_overwritten(tmp_path: Path) -> None:
    _, connection, _ = prepared(tmp_path)
    (tmp_path / "admin").write_text("somebody's")
    (tmp_path / "admin").chmod(0o600)
    with pytest.raises(Conflict, match="the file exists"):
        run(connection, tmp_path)
    with pytest.raises(Conflict, match="the file exists"):
        password_storage(f"file:{tmp_path / 'admin'}").put(new_password())


def test_a_missing_folder_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Denied):
        password_storage(f"file:{tmp_path / 'none' / 'admin'}").put(new_password())


def test_only_an_initialized_cluster_can_be_activated(tmp_path: Path) -> None:
    _, connection = opened(world.three_hsms(), tmp_path)
    with pytest.raises(Conflict, match="only INITIALIZED"):
        connection.use(Activations).plan(connection.account.cluster_or_only(None), "file:/x", "file:/y", "anna")


def test_a_new_password_is_long_random_and_valid_for_pkcs11() -> None:
    made = {new_password().reveal() for _ in range(50)}
    assert len(made) == 50
    assert all(len(each) == PASSWORD_LENGTH and each.isalnum() for each in made)


def test_no_password_is_made_if_the_client_host_cannot_reach_the_hsm(tmp_path: Path) -> None:
    _, connection, hsm = prepared(tmp_path)

    def lost(cluster: Cluster) -> bool:
        raise Unreachable("cloudhsm-cli", "it was never given an address", "hsmctl client configure HOST")

    hsm.is_activated = lost  # type: ignore[method-assign]
    with pytest.raises(Conflict, match="reaches the HSM"):
        run(connection, tmp_path)
    assert not (tmp_path / "admin").exists()


def interrupted(outside: world.World, connection: Connection, plan: Plan, records: int) -> None:
    assert isinstance(outside.journal, MortalJournal)
    outside.journal.left, outside.journal.late = records, True
    with pytest.raises(Killed):
        list(connection.operations.apply(plan, playbook_of(connection, "cluster")))


@pytest.mark.parametrize("stored_with", ["", "in", "into"])
def test_a_resume_in_another_folder_uses_the_planned_files(
    stored_with: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    outside, connection, hsm = prepared(tmp_path)
    monkeypatch.chdir(tmp_path)
    plan = connection.use(Activations).plan(connection.account.cluster_or_only(None), "file:admin", "file:anna", "anna")
    if stored_with:  # earlier versions stored the paths as typed, and had this word in their texts
        steps = (
            replace(
                step,
                says=step.says.replace(" in file", f" {stored_with} file"),
                inputs={name: value.replace(f"{tmp_path}/", "") for name, value in step.inputs.items()},
            )
            for step in plan.steps
        )
        plan = replace(plan, steps=tuple(steps))
    interrupted(outside, connection, plan, 3)
    (tmp_path / "other").mkdir()
    monkeypatch.chdir(tmp_path / "other")
    password_storage("file:admin").put(Secret("of another cluster"))
    run(connection, tmp_path)
    assert {name: (tmp_path / name).read_text().strip() for name in ("admin", "anna")} == hsm.passwords
    assert [each.name for each in Path().iterdir()] == ["admin"]


def test_a_password_file_that_appears_meanwhile_is_neither_used_nor_replaced(tmp_path: Path) -> None:
    outside, connection, hsm = prepared(tmp_path)
    words = (f"file:{tmp_path / 'admin'}", f"file:{tmp_path / 'anna'}")
    interrupted(
        outside,
        connection,
        connection.use(Activations).plan(connection.account.cluster_or_only(None), *words, "anna"),
        2,
    )
    password_storage(words[0]).put(Secret("of another cluster"))
    with pytest.raises(Conflict, match="the file exists"):
        run(connection, tmp_path)
    assert (hsm.passwords, (tmp_path / "admin").read_text()) == ({}, "of another cluster\n")


def test_an_empty_file_stays_until_the_password_is_saved(tmp_path: Path) -> None:
    _, connection, hsm = prepared(tmp_path)
    (tmp_path / "admin").touch()
    connection.use(Activations).plan(
        connection.account.cluster_or_only(None), f"file:{tmp_path / 'admin'}", "file:/y", "anna"
    )
    assert (tmp_path / "admin").exists()
    run(connection, tmp_path)
    assert (tmp_path / "admin").read_text().strip() == hsm.passwords["admin"]


def test_a_context_with_one_admin_activates_without_options(tmp_path: Path) -> None:
    outside, _, hsm = prepared(tmp_path)
    passwords = {"admin": Source(SourceKind.FILE, (f"{tmp_path}/admin",))}
    connection = outside.hsmctl(replace(world.aws_context(), passwords=passwords), folder=tmp_path)
    connection.outside[CliActivation] = hsm
    cluster = connection.account.cluster_or_only(None)
    with pytest.raises(UsageError):
        connection.use(Activations).plan(cluster, "", "", "anna")
    plan = connection.use(Activations).plan(cluster, "", "", "admin2")
    assert "only one admin" in plan.warnings[0]
    list(connection.operations.apply(plan, playbook_of(connection, "cluster")))
    assert hsm.logins == ["admin"]


@pytest.mark.parametrize(
    ("words", "state", "says"),
    [
        (("activate", CLUSTER, "--sink", "prompt", "--second-sink", "prompt"), "initialized", "cluster activate now"),
        (("up", CLUSTER), "initialized", "cluster activate now"),
        (("up", CLUSTER), "uninitialized", "let somebody who has a host activate it"),
        (("up", "billing"), "active", "let somebody who has a host activate it"),
        (("up", CLUSTER), "active", ""),
    ],
)
def test_without_a_client_host_the_activation_is_handed_over(tmp_path: Path, words, state: str, says: str) -> None:
    outside = world.World(plane=world.FakePlane(replace(initialized(), state=ClusterState(state))))
    outside.consoles.names = tuple
    ran = hsmctl(outside, "cluster", *words, "--dry-run", folder=tmp_path)
    assert ran.code == 5
    assert says in ran.out + ran.err
    assert ("somebody" in ran.out + ran.err) is bool(says)


def test_no_plan_saves_a_password_in_a_place_that_has_one(tmp_path: Path) -> None:
    _, connection, _ = prepared(tmp_path)
    (tmp_path / "anna").touch(0o600)
    (tmp_path / "anna").write_text("The-earlier-one-7")
    sinks = (f"file:{tmp_path}/admin", f"file:{tmp_path}/anna")
    with pytest.raises(Conflict):
        connection.use(Activations).plan(connection.account.cluster_or_only(None), *sinks, "anna")


@pytest.mark.parametrize(
    ("state", "backup_id", "is_open"),
    [
        (ClusterState.INITIALIZED, None, True),
        (ClusterState.INITIALIZED, "backup-1", False),
        (ClusterState.ACTIVE, None, False),
    ],
)
def test_only_a_new_cluster_before_its_activation_is_open_to_takeover(state, backup_id, is_open):
    assert bool(takeover_warning(replace(three_hsms(), state=state, source_backup_id=backup_id))) == is_open
