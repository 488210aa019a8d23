"""A read-only context refuses every verb that changes something. A new verb must be added to one of the lists."""

import subprocess
from dataclasses import replace

import click
import pytest
from recorded import declared
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, World, aws_context

from hsmctl.app.root import root
from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import ClientEntry, TokenEntry

BACKUP = "backup-q2w3e4r5t6y"
CHANGES = f"""
backup copy: {BACKUP} --to us-west-2
backup delete|restore|undelete|retain|release|unshare: {BACKUP}
backup share: {BACKUP} --with 444455556666
backup drill:
client add|remove|configure|install-ca|fix: app1
cluster up: orders
cluster create|delete|activate:
cluster tag: {CLUSTER} owner=payments
cluster untag: {CLUSTER} owner
cluster modify: --retention 30
cluster scale: --to 4
cluster init csr|verify|submit:
cluster init run|sign: --ca-key key.pem --ca-cert cert.pem
hsm add|create:
hsm remove|delete|replace: {HSMS[0]}
integration apply|remove: web
journal accept: --reason test
key generate: aes --label new
key import: aes.bin --kind aes --label new
key import: key.pem --label new
key wrap: data --by kek --out new
key wrap: data --to cert.pem --out new
key unwrap: aes.bin --by kek --kind aes --label new
key copy: data --from hsm --to other
key copy: data --from {CLUSTER} --to {CLUSTER} --replicate
key disable|enable|delete: data
key set: data encrypt=false
key rename: data new
key rotate: data --label new
key share|unshare: data --with ann
key derive: data --hkdf sha256 --label new
key bench:
key cert import: cert.pem --label new
kms store create|connect|disconnect|repair|delete: store
kms key create:
kms key import: --from data --expires never
kms key enable|disable|delete|undelete: alias/data
mtls register: cert.pem
mtls deregister: 0x01
mtls enforce|release:
operation resume: 01
operation abandon: 01 --reason test
quorum register: ann --key key.pem
quorum set: user 2
quorum delete:
recovery clean:
sync canary:
sync dismiss: data --reason test
sync repair: data --share ann
team unlock: {CLUSTER} --reason test
team offline: --reason test
user create: ann --role admin
user delete|change-password|unlock|repair|replicate: ann
user mfa enrol|enroll: ann --key key.pem
user mfa remove: ann
"""
"""Verbs with their arguments; a line for each way in which a verb changes something."""
OTHERS = """
status|timeline|explain|doctor|help|completion|version|ui
backup list|show|inspect|check
client list|check
cluster list|show|wait|what-if|capacity
cluster init status
config path|show|check|init|get-contexts|use-context|set|unset|setup
hsm list|wait
iam policy
integration list|show|plan|check|guide
journal verify
key list|find|show|export|sign|verify|mac|ssh-agent|encrypt|decrypt|lint|inventory|csr|selfsign|issue
key cert list|export
key data-key generate|decrypt
kms choose
kms store list|show|preflight
kms key list|usage
login status|reset
metrics serve|write|targets|rules|dashboard|unit|container|cronjob
mtls status
net explain|probe|links|exposure|collect
operation list|show
posture check|snapshot|diff|report|verify
quorum status|sign|token
recovery report|manifest
sync check|watch|diff|history|report|evidence
sync hold set|list|release
team status|online
token list|show|doctor
user list
"""
"""Verbs that read, use a key, or write only files and hsmctl's own state. Those of `lab` have no context."""


def command_lines(table):
    """Each verb of a table, with its arguments."""
    for line in table.strip().splitlines():
        path, _, arguments = line.partition(":")
        *nouns, verbs = path.split()
        for verb in verbs.split("|"):
            yield " ".join((*nouns, verb)), arguments.strip()


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("files")
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=partner -keyout key.pem -out cert.pem"
    subprocess.run(request.split(), cwd=folder, check=True, capture_output=True)
    (folder / "aes.bin").write_bytes(bytes(range(32)))
    return folder


def test_every_verb_is_listed():
    words_by_verb = {
        " ".join(path): words
        for path, words in declared.commands(root, click.Context(root), ())
        if path[0] not in ("hsmctl", "lab")
    }
    changing = dict(command_lines(CHANGES)).keys()
    assert words_by_verb.keys() - changing == dict(command_lines(OTHERS)).keys()
    assert {verb for verb, words in words_by_verb.items() if "--break-glass=TEXT" in words} <= changing


class WorldWithoutFirstCheck(World):
    """Lets a command's own check pass, to reach that of its service."""

    def hsmctl(self, *arguments, **named):
        connection = super().hsmctl(*arguments, **named)
        connection.check_may_write = lambda: delattr(connection, "check_may_write")
        return connection


CHECKED_TWICE = ("key generate", "key import", "key wrap", "key unwrap", "key derive", "key cert import")
RUNS = [(verb, arguments, World) for verb, arguments in command_lines(CHANGES)]
RUNS += [(verb, arguments, WorldWithoutFirstCheck) for verb, arguments, _ in RUNS if verb in CHECKED_TWICE]


@pytest.mark.parametrize(("verb", "arguments", "new_world"), RUNS)
def test_a_read_only_context_refuses_a_change(verb, arguments, new_world, files, tmp_path, monkeypatch):
    monkeypatch.chdir(files)
    world = new_world()
    world.plane.clusters()  # the first listing completes the description
    clusters = dict(world.plane.held)
    context = replace(
        aws_context(),
        read_only=True,
        canary=True,
        clients=(ClientEntry(name="app1", host="app1.internal"),),
        tokens=(TokenEntry(name="hsm", module="libsofthsm2.so"),),
    )
    ran = hsmctl(world, *f"{verb} {arguments} --break-glass urgent".split(), context=context, folder=tmp_path)
    assert "the context is read-only" in ran.err
    assert ran.code == ExitCode.DENIED
    assert world.journal.written == []
    assert world.plane.held == clusters
    assert not (files / "new").exists()
