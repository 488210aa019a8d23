"""Tests that every JSON answer matches its shipped schema, and that no schema changes by accident.

After a change that is meant: python tests/cli/test_schema_commands.py writes the files anew (with tests/ on the path).
"""

import json
from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from support.access.approval_files import write_bundle, write_key
from support.command_run import hsmctl
from support.json_schema import view_schema
from support.schema_check import validate
from support.screens.operation_world import BEGUN, with_operation
from support.state.remembered import keep, said
from support.world import HSMS, NOW, World

import hsmctl as package
from hsmctl.app.commands import help as help_command
from hsmctl.base.errors import Unreachable
from hsmctl.change.storage import Hold
from hsmctl.cli.view import View
from hsmctl.token.rules.key import Proof, ProofKind

pytestmark = pytest.mark.extended

FOLDER = help_command.SCHEMAS

COMMANDS = {
    "cluster.list@1": ["cluster", "list"],
    "cluster.show@1": ["cluster", "show"],
    "hsm.list@1": ["hsm", "list"],
    "cluster.init.csr@1": ["cluster", "init", "csr"],
    "cluster.init.status@1": ["cluster", "init", "status"],
    "backup.list@1": ["backup", "list"],
    "backup.show@1": ["backup", "show", "backup-q2w3e4r5t6y"],
    "backup.inspect@1": ["backup", "inspect", "backup-q2w3e4r5t6y"],
    "backup.check@1": ["backup", "check"],
    "cluster.what-if@1": ["cluster", "what-if"],
    "cluster.capacity@1": ["cluster", "capacity"],
    "recovery.report@1": ["recovery", "report"],
    "recovery.manifest@1": ["recovery", "manifest", "--sign", "{folder}/alice.pem"],
    "iam.policy@1": ["iam", "policy", "provisioner"],
    "operation.plan@1": ["hsm", "add", "--dry-run"],
    "operation.change@1": ["hsm", "add"],
    "operation.list@1": ["operation", "list"],
    "operation.show@1": ["operation", "show", BEGUN],
    "timeline@1": ["timeline"],
    "status@1": ["status"],
    "metrics.write@1": ["metrics", "write", "{folder}/hsmctl.prom"],
    "metrics.unit@1": ["metrics", "unit"],
    "key.list@1": ["key", "list"],
    "key.generate@1": ["key", "generate", "EC", "--label", "tls", "--allow-duplicate"],
    "key.find@1": ["key", "find", "db-*"],
    "token.list@1": ["token", "list"],
    "token.show@1": ["token", "show"],
    "token.doctor@1": ["token", "doctor"],
    "key.lint@1": ["key", "lint"],
    "key.bench@1": ["key", "bench", "ec-p256"],
    "key.inventory@1": ["key", "inventory"],
    "key.show@1": ["key", "show", "db-kek-000"],
    "sync.check@1": ["sync", "check", "--deep"],
    "sync.watch@1": ["sync", "watch", "--count", "1", "-o", "json"],
    "sync.diff@1": ["sync", "diff", HSMS[0], HSMS[1]],
    "sync.history@1": ["sync", "history"],
    "sync.report@1": ["sync", "report"],
    "sync.evidence@1": ["sync", "evidence", "--out", "{folder}/evidence.json"],
    "sync.canary@1": ["sync", "canary"],
    "sync.dismiss@1": ["sync", "dismiss", "app1", "--reason", "retired"],
    "sync.hold.list@1": ["sync", "hold", "list"],
    "sync.hold.set@1": ["sync", "hold", "set", "cluster-a2b3c4d5e6f", "--reason", "sole copy"],
    "sync.hold.release@1": ["sync", "hold", "release", "cluster-held0000000", "--reason", "healed"],
    "net.explain@1": ["net", "explain", "--client", "10.0.0.9"],
    "net.links@1": ["net", "links", "--client", "10.0.0.9"],
    "net.exposure@1": ["net", "exposure"],
    "net.collect@1": ["net", "collect", "--client", "10.0.0.9", "--out", "{folder}/net.json"],
    "net.probe@1": ["net", "probe", "--local", "--timeout", "1s"],
    "lab.up@1": ["lab", "up"],
    "lab.status@1": ["lab", "status"],
    "lab.env@1": ["lab", "env"],
    "lab.context@1": ["lab", "context"],
    "lab.logs@1": ["lab", "logs"],
    "lab.clone-for@1": ["lab", "clone-for", "nginx"],
    "lab.fault.list@1": ["lab", "fault", "list"],
    "lab.fault.inject@1": ["lab", "fault", "inject", "node-frozen", "--hsm", HSMS[0], "--heal", "5m"],
    "lab.fault.clear@1": ["lab", "fault", "clear", "--all"],
    "lab.scenario.list@1": ["lab", "scenario", "list"],
    "lab.scenario.play@1": ["lab", "scenario", "play", "lost-key"],
    "login.status@1": ["login", "status"],
    "login.reset@1": ["login", "reset"],
    "config.path@1": ["config", "path"],
    "config.init@1": ["config", "init"],
    "config.show@1": ["config", "show"],
    "config.check@1": ["config", "check"],
    "posture.check@1": ["posture", "check"],
    "posture.snapshot@1": ["posture", "snapshot"],
    "posture.diff@1": ["posture", "diff"],
    "posture.report@1": ["posture", "report", "--out", "{folder}/report.html", "--sign", "{folder}/alice.pem"],
    "posture.verify@1": ["posture", "verify", "{folder}/report.html"],
    "integration.guide@1": ["integration", "guide", "vault"],
    "journal.verify@1": ["journal", "verify"],
    "metrics.file@1": ["metrics", "rules"],
    "user.list@1": ["user", "list"],
    "sync.clusters@1": ["sync", "check", "--all-clusters"],
    "sync.coverage@1": ["sync", "check", "--via", "login"],
    "client.list@1": ["client", "list"],
    "client.check@1": ["client", "check"],
    "mtls.status@1": ["mtls", "status"],
    "quorum.status@1": ["quorum", "status"],
    "quorum.token@1": ["quorum", "token"],
    "quorum.sign@1": ["quorum", "sign", "{folder}/approve.json", "--user", "alice", "--key", "{folder}/alice.pem"],
    "explain@1": ["explain", "CKR_PIN_LOCKED"],
    "doctor.check@1": ["doctor"],
    "config.setup@1": ["config", "setup", "--region", "eu-central-1"],
    "config.set@1": ["config", "set", "canary", "true", "-c", "prod"],
    "config.unset@1": ["config", "unset", "canary", "-c", "prod"],
    "config.use-context@1": ["config", "use-context", "prod"],
    "config.get-contexts@1": ["config", "get-contexts"],
    "help.search@1": ["help", "mfa"],
    "help.topics@1": ["help"],
    "help.schemas@1": ["help", "schema"],
    "completion@1": ["completion", "zsh"],
    "version@1": ["version"],
}

ON_A_TOKEN = {
    *("key.sign@1", "key.verify@1", "key.encrypt@1", "key.decrypt@1", "key.derive@1", "key.import@1", "key.export@1"),
    *("key.wrap@1", "key.unwrap@1", "key.csr@1", "key.selfsign@1", "key.cert.list@1", "key.cert.import@1"),
    *("key.cert.export@1", "key.issue@1", "key.data-key.generate@1", "key.data-key.decrypt@1"),
    *("integration.list@1", "integration.show@1", "integration.plan@1", "integration.check@1"),
}
"""Answers that need a real token; tests/support/key/key_token.py checks them against their schemas."""
AS_A_SERVER = {"key.ssh-agent@1"}
"""tests/key/test_ssh_agent.py checks it against its schema."""
IN_A_TEAM = {"team.status@1", "team.unlock@1", "team.offline@1"}
"""Answers that need a shared state; tests/team checks them against their schemas."""
WITH_KMS = {"kms.store.list@1", "kms.store.show@1", "kms.store.preflight@1", "kms.key.list@1", "kms.key.usage@1"}
"""Answers that need KMS; tests/support/kms/kms_world.py checks them against their schemas."""
AFTER_A_RESTORE = {"backup.drill@1"}
"""tests/recovery/test_drill.py checks it against its schema."""
FROM_NOTHING = {"cluster.up@1"}
"""tests/initialization/test_cluster_up.py checks it against its schema."""
OF_A_PARKED_CLUSTER = {"cluster.parked@1"}
"""tests/status/test_intended_size.py checks it against its schema."""


def views() -> Iterator[View[Any]]:
    """Every view of the modules with commands."""
    root = Path(package.__file__).parent
    names = sorted(f"hsmctl.{path.parents[1].name}.commands.{path.stem}" for path in root.glob("*/commands/*.py"))
    parts = [import_module(name) for name in (*names, "hsmctl.cli.parked") if not name.endswith("__init__")]
    found = {id(each): each for part in parts for each in vars(part).values() if isinstance(each, View)}
    yield from found.values()


def test_every_answer_has_a_shipped_schema() -> None:
    pinned = {*COMMANDS, *ON_A_TOKEN, *AS_A_SERVER, *AFTER_A_RESTORE, *WITH_KMS, *IN_A_TEAM, *FROM_NOTHING}
    pinned |= OF_A_PARKED_CLUSTER
    assert {view.schema for view in views()} == pinned
    assert {path.stem for path in FOLDER.iterdir()} == pinned


@pytest.mark.parametrize("view", tuple(views()), ids=lambda view: view.schema)
def test_the_shipped_schema_matches_the_type(view: View[Any]) -> None:
    assert view_schema(view) == json.loads((FOLDER / f"{view.schema}.json").read_text())


def odd() -> World:
    """A test world with missing, unreadable and unproven keys, so that optional fields have values."""
    world = World()
    world.tokens.held[HSMS[1]].pop()
    world.tokens.errors[HSMS[2]] = Unreachable(HSMS[2], "no answer")
    world.tokens.answers["", "db-kek-000"] = Proof(ProofKind.NONE, reason="it can only unwrap")
    return world


@pytest.mark.parametrize("schema", COMMANDS)
@pytest.mark.parametrize("world", [World, odd])
def test_the_answer_of_a_command_matches_its_schema(schema: str, world: Callable[[], World], tmp_path: Path) -> None:
    write_bundle(tmp_path / "approve.json")
    write_key(tmp_path / "alice.pem")
    held = Hold(cluster_id="cluster-held0000000", reason="sole copy", set_at=NOW, set_by="ops")
    here = with_operation(world())
    here.estate.held[held.cluster_id] = held
    if schema in ("sync.history@1", "sync.report@1"):
        hsmctl(here, "sync", "check")
    if schema == "sync.dismiss@1":
        keep(here, said("client", "app1", "no CA"))
    if schema == "posture.diff@1":
        hsmctl(here, "posture", "snapshot", "--baseline", folder=tmp_path)
        here.account.policies["user/dev"] = ()
    if schema == "posture.verify@1":
        hsmctl(here, *(word.format(folder=tmp_path) for word in COMMANDS["posture.report@1"]), folder=tmp_path)
    if schema in ("config.use-context@1", "config.get-contexts@1", "config.unset@1"):
        (tmp_path / "config.toml").write_text("[context.prod]\n")
    words = [word.format(folder=tmp_path) for word in COMMANDS[schema]]
    ran = hsmctl(here, "-o", "json", *words, folder=tmp_path)
    document = ran.document
    assert document["exit"] == ran.code
    assert document["schema"] == f"hsmctl/{schema}"
    validate(document, schema)


def test_a_document_without_a_field_does_not_match(tmp_path: Path) -> None:
    document = hsmctl(World(), "hsm", "list", "-o", "json", folder=tmp_path).document
    del document["data"][0]["zone"]
    with pytest.raises(jsonschema.ValidationError):
        validate(document, "hsm.list@1")


def test_a_saved_schema_accepts_added_fields_and_these_tests_notice_them(tmp_path: Path) -> None:
    saved = json.loads(hsmctl(World(), "help", "schema", "hsm.list", folder=tmp_path).out)
    document = hsmctl(World(), "hsm", "list", "-o", "json", folder=tmp_path).document
    for place in (document, document["data"][0]):
        place["added"] = 1
        jsonschema.validate(document, saved)
        with pytest.raises(jsonschema.ValidationError, match="'added' was unexpected"):
            validate(document, "hsm.list@1")
        del place["added"]


def test_no_shipped_schema_forbids_added_fields() -> None:
    assert [path.name for path in FOLDER.iterdir() if '"additionalProperties": false' in path.read_text()] == []


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    for each in views():
        (FOLDER / f"{each.schema}.json").write_text(json.dumps(view_schema(each), indent=2) + "\n")
