"""What was stored opens: the state folder, the configuration and the lab of an earlier version."""

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from itertools import product
from pathlib import Path

import pytest
from recorded import lab_bucket, play
from recorded.play import Entry, Player
from recorded.stored_copy import (
    RECORDED_IN,
    answer,
    continued_since,
    copy_of,
    lab_settings,
    move_journal,
    password_in,
    start_lab,
    stored_since,
)
from support.command_run import hsmctl
from support.integration.service_world import HostFile, MemoryServiceHost
from support.sample_cluster import three_hsms
from support.world import World

from hsmctl.integration.io.shell_host import ServiceHosts
from hsmctl.screens.state.settings.preferences import PreferencesFile
from hsmctl.state.io.history_file import SqliteHistory
from hsmctl.state.io.roster_files import RosterFiles
from hsmctl.state.recall import recall
from hsmctl.state.rules.certificate_readings import certificate_readings, reading_observation
from hsmctl.state.rules.certificates import CertificateKind
from hsmctl.state.rules.lost_keys import is_lost_key
from hsmctl.state.rules.memory_file import unpack_memory
from hsmctl.state.rules.noted_rosters import with_noted_rosters
from hsmctl.state.rules.observation import Whose
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.state.rules.partial_password import PARTIAL_PASSWORD
from hsmctl.state.rules.roster import Roster
from hsmctl.sync.rules.evidence.stored_findings import from_details, to_details

pytestmark = pytest.mark.extended

MEMBER = f"HSMCTL_STATE_HOME=member HSMCTL_SHARED_STATE={lab_bucket.URL} "
PASSWORD_OF_PAY = '{ pay = { file = "../passwords/pay" } }'
"""From 0.3.0 on, the manifest and the baseline have the keys of this second crypto user."""
SITE = "/etc/nginx/conf.d/zz-hsmctl-web.conf"
since_0_1_0_1 = pytest.mark.parametrize("stored", continued_since("0.1.0-1"), indirect=True)
since_0_1_0_2 = pytest.mark.parametrize("stored", continued_since("0.1.0-2"), indirect=True)
since_0_1_0_3 = pytest.mark.parametrize("stored", continued_since("0.1.0-3"), indirect=True)
since_0_3_0 = pytest.mark.parametrize("stored", continued_since("0.3.0"), indirect=True)
UP_COMMAND = (
    "cluster up orders --hsms 2 --allow-single-az cheaper --retention 30 --tag owner=payments"
    " --sink secretsmanager:hsm/admin --second-sink ssm:/hsm/admin2 --confirm orders"
)


@pytest.fixture(scope="module", params=stored_since("0.1.0-1"), ids=lambda path: path.name)
def stored(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Player]:
    """A player in a private copy of the folder."""
    folder = tmp_path_factory.mktemp("stored") / request.param.name
    with copy_of(request.param, folder, RECORDED_IN) as player:
        yield player


def test_the_configuration_is_valid_with_every_key(stored: Player) -> None:
    checked = json.loads(stored.run(Entry("hsmctl config check -o json"))[1]["out"])["data"]
    assert checked["contexts"] == ["prod", "sources", "command", "descriptor"]
    problems = [problem["why"] for problem in checked["problems"]]
    assert [why for why in problems if not re.search("there is no|No such file", why)] == []
    assert answer(stored, "-c prod config show")["price_per_hour"] == "1.60"


@pytest.mark.parametrize("stored", stored_since("0.4.0"), indirect=True, ids=lambda path: path.name)
def test_the_intended_sizes_are_read(stored: Player) -> None:
    sections = answer(stored, "-c prod config show")["cluster"]
    sizes = {section["cluster"]: (section.get("min_hsms"), section.get("min_azs")) for section in sections}
    assert sizes == {"orders": (3, 3), "dev": (0, None)}


@pytest.mark.parametrize("stored", stored_since("0.5.0"), indirect=True, ids=lambda path: path.name)
def test_the_known_certificates_are_read_whole(stored: Player) -> None:
    (hold,) = answer(stored, "sync hold list")
    history = SqliteHistory(stored.folder / "state" / "history.sqlite")
    observations = recall(history, hold["cluster"], datetime.now(UTC)).observations
    reading = certificate_readings(observations)[CertificateKind.INTEGRATION, "app1"]
    assert [certificate.subject for certificate in reading.certificates] == ["CN=www.example.com"]
    rewritten = json.loads(json.dumps(reading_observation(reading).details))
    (as_stored,) = [
        observation.details for observation in observations if observation.details.keys() == rewritten.keys()
    ]
    for name, details in as_stored.items():
        later_members = []
        if stored.folder.name not in [folder.name for folder in stored_since("0.11.0")]:
            later_members += ["is_self_signed", "has_key_usage", "key_identifier", "issuer_identifier"]
        if stored.folder.name not in [folder.name for folder in stored_since("0.9.0")]:
            later_members.append("has_key")
        for certificate, member in product(rewritten[name]["certificates"], later_members):
            del certificate[member]
        assert rewritten[name] == details


@pytest.mark.parametrize("stored", stored_since("0.6.0"), indirect=True, ids=lambda path: path.name)
def test_a_lost_key_stays_a_problem(stored: Player) -> None:
    (hold,) = answer(stored, "sync hold list")
    history = SqliteHistory(stored.folder / "lost" / "history.sqlite")
    problems = unclosed_problems(recall(history, hold["cluster"], datetime.now(UTC)).observations)
    assert [problem.finding.name for problem in problems if is_lost_key(problem.finding)] == ["archive"]


@pytest.mark.parametrize("stored", stored_since("0.7.0"), indirect=True, ids=lambda path: path.name)
def test_the_links_of_a_client_are_read(stored: Player) -> None:
    clients = {client["name"]: client for client in answer(stored, "-c prod config show")["clients"]}
    assert clients["office"]["links"] == ["vpn-0a1b2c3d4e5f60718", "dxvif-fg1a2b3c"]


@pytest.mark.parametrize("stored", stored_since("0.7.0"), indirect=True, ids=lambda path: path.name)
def test_a_password_that_has_missed_an_hsm_stays_a_problem(stored: Player) -> None:
    state = stored.folder / "dead" / "state"
    (ceremony,) = (state / "ceremony").iterdir()
    history = SqliteHistory(state / "history.sqlite")
    problems = unclosed_problems(recall(history, ceremony.name, datetime.now(UTC)).observations)
    assert [problem.finding.name for problem in problems if problem.finding.cause == PARTIAL_PASSWORD] == ["sam"]


@pytest.mark.parametrize("stored", stored_since("0.8.0"), indirect=True, ids=lambda path: path.name)
@pytest.mark.parametrize(
    ("machine", "problems"),
    [
        ("monitor", {("app1", Whose.HOST)}),
        ("laptop", {("login", Whose.OBSERVER)}),
        ("runner", {("app1", Whose.HOST), ("local", Whose.HOST)}),
    ],
)
def test_the_owners_of_findings_are_read(stored: Player, machine: str, problems: set) -> None:
    state = stored.folder / "owners" / machine
    (shared,) = (stored.folder / "owners" / "bucket").rglob("observations/*.json.gz")
    memory = recall(SqliteHistory(state / "history.sqlite"), shared.name.partition(".")[0], datetime.now(UTC))
    findings = [problem.finding for problem in unclosed_problems(memory.observations)]
    assert {(finding.name, finding.whose) for finding in findings} == problems


@pytest.mark.parametrize("stored", stored_since("0.8.0"), indirect=True, ids=lambda path: path.name)
def test_the_roster_knows_the_hsm_that_aws_has_replaced(stored: Player) -> None:
    (shared,) = (stored.folder / "owners" / "bucket").rglob("observations/*.json.gz")
    cluster = replace(three_hsms(), cluster_id=shared.name.partition(".")[0], region="us-east-1")
    noted = with_noted_rosters(Roster(), unpack_memory(shared.read_bytes()).observations)
    own = RosterFiles(stored.folder / "owners" / "monitor" / "rosters").of(cluster)
    assert len(list(noted.replacements())) == 1
    assert len(list(own.replacements())) == 1


@pytest.mark.parametrize("stored", stored_since("0.10.0"), indirect=True, ids=lambda path: path.name)
def test_the_outline_of_a_cluster_has_what_its_restore_needs(stored: Player) -> None:
    (roster,) = RosterFiles(stored.folder / "owners" / "monitor" / "rosters").of_region("us-east-1").values()
    outline = roster.outline
    assert outline.name == "lab"
    assert sorted(outline.subnets) == ["us-east-1a", "us-east-1b"]
    assert outline.retention_days == 90


def test_checks_holds_and_refused_pins_are_read(stored: Player) -> None:
    assert {check["verdict"] for check in answer(stored, "sync history --since 36500d")} == {"no difference seen"}
    assert [hold["reason"] for hold in answer(stored, "sync hold list")] == ["a key is on one HSM only"]
    assert [refused["user"] for refused in answer(stored, "login status")] == ["ops_cu"]


def test_the_terminal_ui_remembers(stored: Player) -> None:
    remembered = PreferencesFile(stored.folder / "state" / "ui.json").load()
    assert (remembered.theme, remembered.every, remembered.lines[-1]) == ("nord", {"lab": 60.0}, "sync")


@since_0_1_0_1
def test_the_lab_goes_on_with_the_operation_and_the_initialization(stored: Player) -> None:
    start_lab(stored)
    (interrupted,) = answer(stored, "operation list")
    assert (interrupted["steps_done"], interrupted["steps_total"]) == (1, 2)
    answer(stored, f"operation resume {interrupted['operation_id']}")
    assert not answer(stored, "operation list")
    assert answer(stored, "cluster init status begun")["stage"] == "verified"
    assert answer(stored, "cluster init sign begun")["stage"] == "signed"


@pytest.mark.parametrize("stored", stored_since("0.1.0-2"), indirect=True, ids=lambda path: path.name)
def test_the_journal_is_whole(stored: Player) -> None:
    verified = answer(stored, "journal verify")
    assert verified["records"]
    assert not verified["problems"]


@since_0_1_0_2
def test_the_manifest_is_verified_and_a_drill_takes_it(stored: Player) -> None:
    start_lab(stored)
    (manifest,) = (stored.folder / "state" / "manifests").glob("*/*.json")
    assert answer(stored, f"posture verify {manifest}")["valid"]
    answer(stored, "lab fault inject backup-taken")
    has_second_user = (stored.folder / "passwords" / "pay").exists()
    with lab_settings(stored, passwords=PASSWORD_OF_PAY if has_second_user else "{}"):
        assert answer(stored, f"backup drill {manifest.parent.name} --dry-run")["ready"]


@since_0_1_0_2
def test_the_posture_is_compared_with_its_baseline(stored: Player) -> None:
    start_lab(stored)
    changes = answer(stored, "posture diff", 1)["changes"]
    assert [change["word"] for change in changes if change["kind"] == "cluster"] == ["added"]


@since_0_1_0_2
def test_a_team_goes_on_with_its_bucket(stored: Player) -> None:
    start_lab(stored)
    objects = lab_bucket.LabBucket(stored.run(Entry("hsmctl lab env"))[1]["out"]).objects()
    assert objects == {key: (stored.folder / "bucket" / key).read_bytes() for key in objects}
    newcomer = MEMBER.replace("=member", "=newcomer")
    for machine in (MEMBER, newcomer):
        assert not answer(stored, "journal verify", variables=machine)["problems"]
        (hold,) = answer(stored, "sync hold list", variables=machine)
        assert hold["reason"] == "the team is looking into it"
        assert answer(stored, "sync history --since 36500d", variables=machine)
    (interrupted,) = answer(stored, "operation list", variables=newcomer)
    stored.run(Entry(f"{newcomer}hsmctl team unlock {hold['cluster']} --reason killed"))  # unless it has expired
    answer(stored, f"operation resume {interrupted['operation_id']}", variables=newcomer)
    assert not answer(stored, "operation list", variables=MEMBER)


@since_0_1_0_3
def test_known_problems_are_read_whole_and_a_check_clears_them(stored: Player) -> None:
    start_lab(stored)
    cluster = answer(stored, "hsm list lab")[0]["cluster_id"]
    history = SqliteHistory(stored.folder / "problems" / "history.sqlite")

    def open_findings():
        problems = unclosed_problems(recall(history, cluster, datetime.now(UTC)).observations)
        return [problem.finding for problem in problems if problem.finding.subject != ("check", "control")]

    problems = open_findings()
    findings = [from_details(problem.details) for problem in problems]
    assert sorted((finding.kind, finding.name) for finding in findings) == [("key", "db-kek-000"), ("user", "sam")]
    for problem, finding in zip(problems, findings, strict=True):
        details = to_details(finding)
        stored_details = dict(problem.details)
        for step, stored_step in zip(details["steps"], stored_details.pop("steps"), strict=True):
            assert sorted(step["command"].split()) == sorted(stored_step["command"].split())
            assert step | {"command": ""} == stored_step | {"command": ""}
        assert details.items() >= stored_details.items()

    answer(stored, "hsm wait lab")
    stored.run(Entry("HSMCTL_STATE_HOME=problems hsmctl sync check lab --via login"))
    # The stored client lacks the HSMs that were being added: the check finds that, and the repair clears it.
    assert [problem.subject for problem in open_findings()] == [("addresses", "app1")]
    answer(stored, "client configure app1 --cluster lab", variables="HSMCTL_STATE_HOME=problems ")
    assert [problem.says for problem in open_findings()] == []


@since_0_1_0_3
@pytest.mark.parametrize(
    ("user", "kind", "name"),
    [("ann", "file", "../passwords/ann"), ("bob", "secretsmanager", "hsm/bob"), ("eve", "ssm", "/hsm/eve")],
    ids=["set on the HSMs but not in the journal", "set", "only saved"],
)
def test_a_change_of_password_goes_on_with_its_pending_password(
    stored: Player, user: str, kind: str, name: str
) -> None:
    start_lab(stored)
    machine = f"HSMCTL_STATE_HOME=changing/{user} "
    assert not answer(stored, "journal verify", variables=machine)["problems"]
    move_journal(stored.folder / "changing" / user, stored.folder, stored.folder / "lab")
    pending = None
    if user != "eve" or stored.folder.name in ("0.1.0-3", "0.1.0-4"):  # later ones had only copied the old password
        pending = password_in(stored, kind, name, pending=True)
    old_password = password_in(stored, kind, name)
    assert old_password != pending

    answer(stored, "hsm wait lab")
    answer(stored, "client configure app1 --cluster lab", variables="HSMCTL_STATE_HOME=newcomer ")  # the added HSMs
    (interrupted,) = answer(stored, "operation list", variables=machine)
    with lab_settings(stored, passwords='{ admin = { file = "secrets/admin" } }'):
        answer(stored, f"operation resume {interrupted['operation_id']}", variables=machine)
    assert not answer(stored, "operation list", variables=machine)
    if user == "eve" and stored.folder.name != "0.1.0-3":  # its saving step had not ended, and runs again
        assert password_in(stored, kind, name) not in (old_password, pending)
    else:
        assert password_in(stored, kind, name) == pending
    with lab_settings(stored, user=f'"{user}"', password=f'{{ {kind} = "{name}" }}'):
        answer(stored, "key list --cluster lab", variables=machine)


@since_0_3_0
def test_the_baseline_has_the_keys_of_both_crypto_users(stored: Player) -> None:
    start_lab(stored)
    cluster = answer(stored, "hsm list lab")[0]["cluster_id"]
    machine = "HSMCTL_STATE_HOME=auditor "
    check = Entry(f"{machine}hsmctl sync check lab --baseline baseline.json")
    with lab_settings(stored, passwords=PASSWORD_OF_PAY):
        _, before = stored.run(check)
        deletion = f"key delete payroll --cluster lab --crypto-user pay --now test --confirm {cluster[-6:]}"
        answer(stored, deletion, variables="HSMCTL_STATE_HOME=owner ")
        _, after = stored.run(check)
    assert before["code"] == 0, before["out"] + before["err"]
    assert after["code"] == 1
    assert "payroll" in after["out"]


@pytest.mark.parametrize("stored", continued_since("0.7.0"), indirect=True)
def test_a_dismissed_loss_is_not_reported_again(stored: Player) -> None:
    start_lab(stored)
    statuses = {}
    for machine in ("lost", "dismissed"):
        stored.run(Entry(f"HSMCTL_STATE_HOME={machine} hsmctl sync check lab --baseline lost/keys.json"))
        statuses[machine] = stored.run(Entry(f"HSMCTL_STATE_HOME={machine} hsmctl status lab --no-reach"))[1]["out"]
    assert "archive" in statuses["lost"]
    assert "archive" not in statuses["dismissed"]


@pytest.mark.parametrize("folder", continued_since("0.1.0-3"))
def test_the_same_cluster_up_goes_on_with_its_operation_and_its_saved_passwords(folder: Path, tmp_path: Path) -> None:
    with copy_of(folder / "up", tmp_path / "up", f"{RECORDED_IN}/up") as player:
        start_lab(player, "--empty")
        assert not answer(player, "journal verify")["problems"]
        move_journal(player.folder / "state", tmp_path, player.folder / "lab")
        (interrupted,) = answer(player, "operation list")
        (created,) = answer(player, "cluster list")
        places = {"admin": ("secretsmanager", "hsm/admin"), "admin2": ("ssm", "/hsm/admin2")}
        saved = {admin: password_in(player, *place) for admin, place in places.items()}

        finished = answer(player, UP_COMMAND)
        assert finished["operation_id"] == interrupted["operation_id"]
        assert (finished["cluster_id"], finished["state"]) == (created["cluster_id"], "active")
        assert not answer(player, "operation list")
        for admin, (kind, name) in places.items():
            assert password_in(player, kind, name) == saved[admin]
            with lab_settings(player, passwords=f'{{ {admin} = {{ {kind} = "{name}" }} }}'):
                answer(player, f"user create by_{admin} --role crypto-user --admin {admin} --sink file:by_{admin}")


@pytest.mark.parametrize("folder", stored_since("0.1.0-2"), ids=lambda path: path.name)
def test_the_record_of_an_integration_is_shown_as_it_was(folder: Path, tmp_path: Path) -> None:
    world = HostWorld()
    record = (folder / "integration" / "integration.json").read_text()
    world.host.files["/etc/hsmctl/integrations/web/integration.json"] = HostFile(record)
    then = json.loads((folder / "integration" / "shown.json").read_text())["data"]
    now = hsmctl(world, "integration", "show", "web", "-o", "json", folder=tmp_path).document["data"]
    assert not play.missing(then, now)
    assert hsmctl(world, "integration", "remove", "web", "--dry-run", folder=tmp_path).code == 0


@pytest.mark.parametrize("folder", stored_since("0.7.0"), ids=lambda path: path.name)
def test_only_the_added_line_of_a_site_counts_as_an_edit(folder: Path, tmp_path: Path) -> None:
    world = HostWorld()
    record = (folder / "integration" / "integration.json").read_text()
    site = (folder / "integration" / "site.conf").read_text()
    world.host.files["/etc/hsmctl/integrations/web/integration.json"] = HostFile(record)
    world.host.files[SITE] = HostFile(site)
    number = site.splitlines().index("    add_header X-Team payments;") + 1
    plan = hsmctl(world, "integration", "remove", "web", "--dry-run", "-o", "json", folder=tmp_path).document["data"]
    assert f"this deletes line {number} (add_header) of {SITE}, which hsmctl did not write" in plan["warnings"]


class HostWorld(World):
    """A world with a host in memory, because the lab's host is this machine."""

    def __init__(self) -> None:
        super().__init__()
        self.host = MemoryServiceHost()

    def hsmctl(self, *arguments, **named):
        connection = super().hsmctl(*arguments, **named)
        connection.outside[ServiceHosts] = self.host
        return connection
