"""A server gets the PIN of the context's crypto user only if that opens nothing else, or if the operator names it."""

import re
import shlex
from dataclasses import replace

import pytest
from support.integration.service_world import ServiceWorld
from support.token.softhsm_token import USER

from hsmctl.base.secret import Source, SourceKind

SITE = "web --product nginx --server-name a.test --key tls"
APPLY = f"integration apply {SITE} --self-signed"
PIN = "/etc/hsmctl/integrations/web/pin"


@pytest.fixture
def cluster(world):
    world.as_cloudhsm()
    return world


def steps_of(ran):
    return [
        re.sub(r" --(context|cluster) \S+", "", line) for line in re.findall(r"hsmctl ([a-z].*)", ran.out + ran.err)
    ]


def test_a_user_with_other_keys_is_refused_until_it_is_named(cluster):
    refused = cluster.do(APPLY, 5)
    assert f"the PIN of {USER} would let app1 use other keys, such as ca" in refused.err
    assert PIN not in cluster.host.files
    assert steps_of(refused)[-3:] == [
        "user create web_cu --role crypto-user --if-missing",
        "key share tls --with web_cu",
        f"{APPLY} --crypto-user web_cu",
    ]
    cluster.do(f"{APPLY} --crypto-user {USER}")
    cluster.do("integration apply web --ca-key ca --ca-cert ca.pem")


def test_a_plan_advises_a_plan(cluster):
    line = APPLY.replace("apply", "plan")
    assert steps_of(cluster.do(line, 5))[-1] == f"{line} --crypto-user web_cu"


def test_a_request_is_written_with_a_warning(cluster, tmp_path):
    assert "before --cert, web needs a crypto user" in cluster.do(f"integration apply {SITE} --csr-out {tmp_path}").err


def test_a_move_does_not_replace_the_servers_user_by_the_contexts(world):
    world.do(APPLY)
    record = world.host.files["/etc/hsmctl/integrations/web/integration.json"]
    world.host.files["/etc/hsmctl/integrations/web/integration.json"] = replace(
        record, content=record.content.replace(f'"{USER}"', '"web_cu"')
    )
    world.as_cloudhsm()
    assert "needs a crypto user of its own" in world.do("integration apply web --on alpha", 5).err


@pytest.mark.parametrize(
    ("source", "place"),
    [
        (Source(SourceKind.FILE, ("/vault/ops",)), "file:/vault/web_cu"),
        (Source(SourceKind.SECRETS_MANAGER, ("hsm/ops",)), "secretsmanager:hsm/web_cu"),
        (Source(SourceKind.PARAMETER, ("/hsm/ops",)), "ssm:/hsm/web_cu"),
        (Source(SourceKind.COMMAND, ("pass", "ops")), "secretsmanager:NAME"),
    ],
)
def test_the_new_password_is_stored_beside_that_of_the_context(cluster, source, place):
    cluster.context = replace(cluster.context, passwords={USER: source})
    password_file = cluster.context.tokens[0].password.file
    first_step = shlex.split(steps_of(cluster.do(f"{APPLY} --password-file {password_file}", 5))[0])
    assert first_step[:2] == ["config", "set"]
    assert first_step[2].endswith("passwords.web_cu")
    assert first_step[3] == place


def test_a_user_with_only_the_servers_keys_needs_no_name(tmp_path):
    world = ServiceWorld(tmp_path)
    with world.real.stack:
        world.do("key generate RSA --label tls --for tls")
        world.do(f"key selfsign tls --subject CN=CA --ca --out {tmp_path}/ca.pem")
        world.as_cloudhsm()
        world.do(f"{APPLY} --dry-run")
        as_ca = world.do(f"integration apply {SITE} --ca-key tls --ca-cert {tmp_path}/ca.pem", 5)
        assert "use the CA's key tls" in as_ca.err
        world.reset()
        world.do("key generate AES --label orders --for data")
        world.as_cloudhsm()
        assert "such as orders" in world.do(APPLY, 5).err
