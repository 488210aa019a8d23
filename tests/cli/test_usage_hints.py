"""A hint for a guessed command line is right, or absent."""

import click
import pytest
from support.command_parameters import EVERY
from support.command_run import hsmctl
from support.world import World

from hsmctl.app.option_synonyms import SYNONYMS
from hsmctl.cli.parameters import overrides_check

GUESSES = """
node list => hsmctl hsm list?
get nodes => hsmctl hsm list?
nodes => hsmctl hsm list?
node add orders => hsmctl hsm add?
cluster add-hsm orders => hsmctl hsm add?
cluster hsm-info => hsmctl hsm list?
cluster nodes orders => hsmctl hsm list?
cluster get orders => hsmctl cluster list?
cluster initialize orders => hsmctl cluster init run?
sync hold lsit => mean list?
cluster create orders => hsmctl cluster up NAME
cluster create --name orders => hsmctl cluster up NAME
health => hsmctl status?
health orders => hsmctl status?
cluster health orders => hsmctl status?
connectivity => hsmctl net explain?
connectivity check orders => hsmctl net explain?
check connectivity => hsmctl net explain?
network test => hsmctl net probe?
key sync-status => hsmctl sync check?
sync status => hsmctl sync check?
keys verify-sync => hsmctl sync check?
key generate-symmetric aes --label a => hsmctl key generate?
key set-attribute => hsmctl key set?
crypto sign ecdsa => hsmctl key sign?
genpkey -algorithm RSA => hsmctl key generate?
cert list => hsmctl key cert list?
kms store add orders => hsmctl kms store create?
user add ann => hsmctl user create?
cluster list --format json => --output?
cluster scale orders --replicas 4 => --to?
cluster up orders --replicas 4 => --hsms?
hsm create --availability-zone a => --zone?
hsm delete --hsm-id a => without --hsm-id
hsm add --wait => omit --wait
hsm remove a --force => --confirm?
hsm remove a --alow-outage x => --allow-outage?
key create AES --name a => --label?
key generate --algorithm AES => without --algorithm: hsmctl key generate AES|RSA
key generate rsa:3072 --label a => RSA --size 3072?
key generate ec-p384 --label a => EC --size P-384?
key sign a -in b => give FILE without -in
key sign a b -out c => --out?
key generate AES --lable a => --label?
user create --username ann => give NAME without --username
cluster scale orders 4 => --to?
verify keys => hsmctl sync check?
node drain a => hsmctl hsm --help?
kms create-key => hsmctl kms key create?
key --lab list => put --lab after the verb
key sign a b --output b.sig => --out?
key generate hmac --label a => GENERIC --for hmac?
key diff --source a --target b => hsmctl sync diff?
client diagnose => hsmctl client check?
client check --instance-id a => give HOSTS without
cluster activate --password-stdin => --sink?
net explain --from app1 => --client?
cluster scale 32 => --to 32?
hsm add 2 => --count 2?
softhsm => hsmctl token list?
pkcs11 => hsmctl token list?
peering => hsmctl net links?
net vpn => hsmctl net links?
direct-connect => hsmctl net links?
firewall => hsmctl net explain?
backup create => AWS takes no backup on request
create-snapshot orders => AWS takes no backup on request
terraform => hsmctl help terraform
k8s => hsmctl help k8s
"""
UNKNOWN = (
    *("user lock ann", "key undelete a", "cluster deactivate", "key delete a --new", "hsm remove a --allow-all"),
    *("posture check --role a", "net explain --sort a", "hsm add --class a", "hsm restart a", "delete logs", "net x"),
    *("xylophone", "survives", "key terraform"),
)


def hint_for(line):
    return hsmctl(World(), *line.split()).err.splitlines()[-1]


@pytest.mark.parametrize(("line", "hint"), [guess.split(" => ") for guess in GUESSES.strip().splitlines()])
def test_a_guess_leads_to_what_was_meant(line, hint):
    assert hint in hint_for(line)


@pytest.mark.parametrize("line", UNKNOWN)
def test_a_word_that_only_looks_similar_leads_to_the_help(line):
    assert hint_for(line).endswith(" --help")


@pytest.mark.parametrize("line", ["cluster scale nowhere", "cluster scale 32 --to 4", "cluster show 32"])
def test_an_unknown_cluster_that_is_no_count_leads_to_the_list(line):
    assert "hsmctl cluster list" in hint_for(line)


@pytest.mark.parametrize("commands", SYNONYMS)
def test_every_meaning_exists_and_is_no_override(commands):
    verbs = [verb for path, verb, _ in EVERY if path.startswith(commands)]
    parameters = [parameter for verb in verbs for parameter in verb.get_params(click.Context(verb))]
    names = {name.upper() for parameter in parameters if not overrides_check(parameter) for name in parameter.opts}
    meanings = {meaning.split()[0].upper() for meanings in SYNONYMS[commands] for meaning in meanings.split("|")}
    assert meanings - names <= {path.split()[0].upper() for path, _, _ in EVERY}
