"""A file of `net collect --exposure` of 0.1.0-3. The HSMs admit sg-c of another account, which it does not name."""

import json
from pathlib import Path

from support.command_run import hsmctl
from support.net.connectivity import row
from support.world import World

from hsmctl.base.errors import ExitCode

FILE = Path(__file__).parents[1] / "data" / "networks" / "0.1.0-3.json"


def exposure(file, *words):
    return hsmctl(World(), "net", "exposure", "--from-snapshot", str(file), *words)


def test_its_paths_are_explained():
    assert hsmctl(World(), "net", "explain", "--from-snapshot", str(FILE)).code == ExitCode.OK


def test_a_group_of_an_unknown_owner_is_not_called_closed_unless_it_is_registered():
    ran = exposure(FILE)
    assert ran.code == ExitCode.UNKNOWN
    assert "sg-c" in ran.out
    assert exposure(FILE, "--client", "sg-c").code == ExitCode.OK


def test_an_own_group_without_members_is_closed(tmp_path):
    document = json.loads(FILE.read_text())
    (rule,) = row(document, "SecurityGroups", "sg-hsm")["IpPermissions"]
    rule["UserIdGroupPairs"][-1]["UserId"] = document["snapshot"]["_collection"]["account"]
    file = tmp_path / "net.json"
    file.write_text(json.dumps(document))
    assert exposure(file).code == ExitCode.OK
