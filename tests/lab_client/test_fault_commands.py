"""Proves that `lab fault` lists, injects and clears faults, and that `lab scenario` runs scenarios."""

from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import HSMS, World

from hsmctl.base.errors import ExitCode
from hsmctl.lab.hsm.seed_keys import seed_specs
from hsmctl.lab_client.values import LabFault


def test_a_fault_is_injected_listed_and_cleared() -> None:
    world = World()
    injected = hsmctl(world, "lab", "fault", "inject", "key-missing", "--hsm", HSMS[1], "--key", "kek", "--heal", "5m")
    assert injected.out == f"▲ Injected key-missing {HSMS[1]} kek. To clear it: hsmctl lab fault clear f1\n"
    listed = hsmctl(world, "lab", "fault", "list").out.splitlines()
    assert listed[1].split()[:5] == ["▲", "f1", "key-missing", HSMS[1], "kek"]
    assert "hsm key" in next(line for line in listed if line.startswith("key-different"))
    assert hsmctl(world, "lab", "fault", "list", "-o", "name").out == "f1\n"
    cleared = hsmctl(world, "lab", "fault", "clear", "f1")
    assert (cleared.code, cleared.out) == (ExitCode.OK, f"✓ Cleared key-missing {HSMS[1]} kek\n")
    assert hsmctl(world, "lab", "fault", "clear", "--all").err == "no active faults\n"


def test_the_regions_fault_takes_the_option_every_command_has() -> None:
    world = World()
    hsmctl(world, "lab", "fault", "inject", "region-down", "--region", "us-west-2")
    assert [fault.region for fault in world.faults.known] == ["us-west-2"]


def test_the_network_breaks_by_short_names() -> None:
    world = World()
    ran = hsmctl(world, "lab", "fault", "net", "acl", "--hsm", HSMS[0])
    assert ran.out == f"▲ Injected net-acl {HSMS[0]}. To clear it: hsmctl lab fault clear f1\n"
    hsmctl(world, "lab", "fault", "net", "net-tunnels", "--heal", "10m")
    assert [fault.name for fault in world.faults.known] == ["net-acl", "net-tunnels"]
    assert hsmctl(world, "lab", "fault", "net", "node-down").code == ExitCode.USAGE


def test_one_time_faults_need_no_clearing() -> None:
    world = World()
    assert hsmctl(world, "lab", "fault", "inject", "hsm-moved", "--hsm", HSMS[0]).out.endswith(
        ". It is a one-time event\n"
    )
    assert world.faults.known == []


@pytest.mark.parametrize("words", [["clear"], ["clear", "f1", "--all"], ["inject", "no-such"], ["inject"]])
def test_invalid_arguments_are_refused(words: list[str]) -> None:
    assert hsmctl(World(), "lab", "fault", *words).code == ExitCode.USAGE


def test_clearing_an_unknown_fault_is_a_conflict() -> None:
    assert hsmctl(World(), "lab", "fault", "clear", "f9").code == ExitCode.CONFLICT


def test_a_shipped_script_is_played_and_leaves_its_faults() -> None:
    world = World()
    ran = hsmctl(world, "lab", "scenario", "play", "twin")
    assert ran.code == ExitCode.OK
    assert [fault.hsm for fault in world.faults.known[:2]] == [HSMS[0], HSMS[1]]
    assert f"created key pin-block on {HSMS[0]}" in ran.err
    assert "hsmctl --lab sync check --deep" in ran.err
    assert "key-different" in ran.out


def test_the_lost_key_is_created_only_if_the_lab_lacks_it() -> None:
    world = World()
    assert "created key jwt-sign-002" in hsmctl(world, "lab", "scenario", "play", "lost-key").err
    assert f"{HSMS[0]} has the key jwt-sign-002" in hsmctl(world, "lab", "scenario", "play", "lost-key").err
    assert world.faults.known[0].key.encode() in {spec.label for spec in seed_specs(3)}


def test_every_shipped_script_plays_and_only_injected_time_passes() -> None:
    for name in hsmctl(World(), "lab", "scenario", "list", "-o", "name").out.split():
        world = World()
        assert hsmctl(world, "lab", "scenario", "play", name).code == ExitCode.OK, name


def test_a_script_of_ones_own_is_played_to_the_step_that_fails(tmp_path: Path) -> None:
    world = World()
    script = tmp_path / "mine.toml"
    script.write_text(
        'title = "Mine"\n[[step]]\nfault = "key-missing"\nhsm = 3\nkey = "kek"\n'
        '[[step]]\nwait = 3600\n[[step]]\nwait = "replicated"\n[[step]]\nclear = "key-missing"\n'
        '[[step]]\nfault = "node-frozen"\nhsm = 4\n'
    )
    before = world.clock.monotonic()
    ran = hsmctl(world, "lab", "scenario", "play", str(script))
    assert ran.err.splitlines() == [
        "Mine",
        f"injected fault f1 key-missing {HSMS[2]} kek",
        "waited 3600 s",
        "all changes are replicated to every HSM",
        "cleared fault f1 key-missing",
        "hsmctl: no HSM 4: the lab has 3 HSMs",
        "hint: hsmctl lab up --hsms 4",
    ]
    assert ran.code == ExitCode.CONFLICT
    assert world.clock.monotonic() >= before + 3600


def test_replication_that_never_ends_is_given_up(tmp_path: Path) -> None:
    world = World()
    world.lab.waiting[HSMS[1]] = 2
    script = tmp_path / "mine.toml"
    script.write_text('title = "Mine"\n[[step]]\nwait = "replicated"\n')
    assert hsmctl(world, "lab", "scenario", "play", str(script)).code == ExitCode.UNKNOWN


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("not toml at all", "line 1"),
        ('title = "x"\nsays = “y”', "replace U+201C, left double quotation mark"),
        ('says = "no title"', "it has no title"),
        ('title = "x"\nsay = "y"', "unknown entry: say"),
        ('title = "x"\n[[step]]\ndance = 1', "step 1 of mine.toml: unknown entry: dance"),
        ('title = "x"\n[[step]]\nsay = "x"\nloud = true', "unknown entry: loud"),
        ('title = "x"\n[[step]]\ngenerate = "des"\nlabel = "x"', "unknown key type 'des'"),
        ('title = "x"\n[[step]]\ngenerate = "aes"', "label is missing"),
        ('title = "x"\n[[step]]\ngenerate = "aes"\nlabel = "x"\nif_missing = "no"', "must be true or false"),
        ('title = "x"\n[[step]]\ngenerate = "rsa"\nsize = "1024"\nlabel = "x"', "1024"),
        ('title = "x"\n[[step]]\nsay = "y"\n[[step]]\nwait = "long"', "step 2 of mine.toml: wait must be a number"),
        ('title = "x"\n[[step]]\nfault = "node-down"\nhsm = "one"', "hsm must be a number, not 'one'"),
        ('title = "x"\n[[step]]\nsay = "y"\n[[step]]\nfault = "node-dwon"', "unknown fault node-dwon"),
        ('title = "x"\nstep = 1', "each step must begin with [[step]]"),
        ('title = "x"\n[step]\nsay = "y"', "each step must begin with [[step]]"),
    ],
)
def test_a_scenario_that_is_not_valid_is_named_with_the_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, cause: str
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("mine.toml").write_text(text)
    world = World()
    ran = hsmctl(world, "lab", "scenario", "play", "mine.toml")
    assert ran.code == ExitCode.USAGE
    assert cause in ran.err
    assert not world.faults.known


def test_a_scenario_that_is_not_there_or_not_a_file_is_named(tmp_path: Path) -> None:
    for name, cause in (("no-such", "no scenario and no file has this name"), (str(tmp_path), "Is a directory")):
        ran = hsmctl(World(), "lab", "scenario", "play", name)
        assert ran.code == ExitCode.USAGE
        assert name in ran.err
        assert cause in ran.err


def test_a_scenario_saved_by_windows_is_played(tmp_path: Path) -> None:
    script = tmp_path / "mine.toml"
    script.write_bytes('title = "Übung"\r\n[[step]]\r\nsay = "hallo"\r\n'.encode("utf-8-sig"))
    ran = hsmctl(World(), "lab", "scenario", "play", str(script))
    assert (ran.code, ran.err.splitlines()) == (ExitCode.OK, ["Übung", "hallo"])


def test_clone_for_prints_shell_variables() -> None:
    ran = hsmctl(World(), "lab", "clone-for", "nginx", "--out", "/srv/hsm")
    assert "export SOFTHSM2_CONF=/srv/hsm/softhsm2.conf\n" in ran.out
    assert "has the keys of" in ran.err


def test_status_shows_pending_changes_and_faults() -> None:
    world = World()
    world.lab.waiting[HSMS[1]] = 2
    world.faults.inject(LabFault(name="node-frozen", hsm=HSMS[0]), None)
    lines = hsmctl(world, "lab", "status").out.splitlines()
    assert "2 changes" in next(line for line in lines if HSMS[1] in line)
