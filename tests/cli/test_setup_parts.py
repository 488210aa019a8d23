"""The parts of `config setup` that need no lab."""

import pytest
from support.command_run import hsmctl
from support.world import FakePlane, World, three_hsms

from hsmctl.app.setup.dialog import SetupQuestion
from hsmctl.app.setup.regions import search_regions
from hsmctl.aws.errors import UNKNOWN_CREDENTIALS, IamDenial, UnknownCredentials
from hsmctl.base.errors import Denied, ExitCode, Unreachable
from hsmctl.base.settings.loader import read
from hsmctl.host.io.ssh_aliases import SshAliases
from hsmctl.net.io.aws_network import InstanceDetails


@pytest.mark.parametrize(
    ("typed", "answer"),
    [("", "app1"), ("2", "app2"), (" 1, 2 other\n", "app1,app2,other"), ("Skip", ""), ("All", "app1,app2")],
)
def test_choices_are_answered_by_number_or_name(typed, answer):
    assert (
        SetupQuestion(text="Which?", choices={"app1": "", "app2": ""}, default="app1", several=True).answer(typed)
        == answer
    )


@pytest.mark.parametrize(("typed", "agrees"), [("", True), ("Y", True), ("no", False), ("skip", False), ("ja", False)])
def test_only_yes_is_consent(typed, agrees):
    assert bool(SetupQuestion(text="Test?", default="yes", is_yes_or_no=True).answer(typed)) is agrees


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["web", "10.0.0.5", "i-0a"], "orders-app"),
        (["app2", "10.0.0.6", "i-0b"], "app2"),
        (["app3", "10.0.0.7", "i-0c"], "i-0c"),
        (["app4", "10.0.0.8"], ""),
    ],
)
def test_a_machine_is_found_in_the_ssh_configuration(tmp_path, names, expected):
    (tmp_path / "more").write_text("Host orders-app\r\n  HostName=10.0.0.5\r\n")
    (tmp_path / "config").write_text(f"Include {tmp_path}/mo*\nHost app2 # mine\nHost i-* !x\nHost *\n  User me\n")
    assert SshAliases(tmp_path / "config").name_of(names) == expected


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("--lab", "lab context"),
        ("-c prod --region us-west-2", "its region is eu-central-1"),
        ("--endpoint-url http://127.0.0.1:1 --region eu-central-1", "--emulator"),
    ],
)
def test_a_doubtful_context_is_not_written(tmp_path, line, why):
    text = '[context.prod]\nregion = "eu-central-1"\n'
    (tmp_path / "config.toml").write_text(text)
    ran = hsmctl(World(), "config", "setup", *line.split(), folder=tmp_path, environ={"HOME": str(tmp_path)})
    assert ran.code == ExitCode.USAGE
    assert why in ran.err
    assert (tmp_path / "config.toml").read_text() == text


@pytest.mark.parametrize(
    ("state", "is_windows", "obstacle"),
    [("running", False, ""), ("", False, ""), ("stopped", False, "stopped"), ("running", True, "Windows")],
)
def test_no_login_is_offered_to_stopped_and_windows_instances(state, is_windows, obstacle):
    assert InstanceDetails(state=state, is_windows=is_windows).login_obstacle == obstacle


DENIAL = IamDenial("cloudhsm:DescribeClusters denied")


def world_with_regions(own_error, *answers):
    """Each further region answers with an error, or with a list of clusters."""
    world = World(plane=FakePlane())
    world.plane.error = own_error
    planes = {}
    for number, answer in enumerate(answers, 1):
        plane = FakePlane(*answer) if isinstance(answer, list) else FakePlane()
        plane.error = None if isinstance(answer, list) else answer
        planes[f"us-west-{number}"] = plane
    world.aws.regions = lambda: list(planes)
    world.aws.plane_in = lambda region, _: planes[region]
    return world


@pytest.mark.parametrize("own_error", [DENIAL, Unreachable("no such endpoint")])
def test_the_search_goes_past_a_region_that_cannot_be_read(own_error):
    world = world_with_regions(own_error, UnknownCredentials(UNKNOWN_CREDENTIALS), [three_hsms()])
    search = search_regions(world.hsmctl())
    assert list(search.clusters) == ["us-west-2"]
    assert search.unread.startswith(world.plane.region)
    assert "us-west-1" not in search.unread


@pytest.mark.parametrize(
    ("own_region", "options", "answers", "says"),
    [
        (
            "",
            "",
            [UnknownCredentials(UNKNOWN_CREDENTIALS), Unreachable("slow"), Denied("AWS session expired")],
            "expired",
        ),
        ("", "", [Denied("no AWS credentials")], "no AWS credentials"),
        ("eu-central-1", "", [DENIAL], "DescribeClusters denied"),
        ("eu-central-1", "", [[]], "those that could be read"),
        ("", "--region eu-central-1", [], "DescribeClusters denied"),
    ],
)
def test_a_context_that_cannot_work_is_not_saved(tmp_path, own_region, options, answers, says):
    environ = {"HOME": str(tmp_path), "AWS_REGION": own_region}
    world = world_with_regions(DENIAL, *answers)
    ran = hsmctl(world, "config", "setup", *options.split(), folder=tmp_path, environ=environ)
    assert says in ran.err
    assert not read(tmp_path / "config.toml")
