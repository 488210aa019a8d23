"""Commands leave the sites and files of others alone, keep a token's variables private, and resume only as planned."""

import json
import subprocess
from dataclasses import replace

import pytest
from support.integration.service_world import BARE

from hsmctl.base.errors import Conflict
from hsmctl.integration.rules.host import HostFile
from hsmctl.integration.rules.plain_text import format_assignment, openssl_value, parse_assignments

WEB = "/etc/hsmctl/integrations/web"
RECORD = f"{WEB}/integration.json"
OPTIONS = "web --server-name a.test --key tls --self-signed --product"
APPLY = f"integration apply {OPTIONS} nginx"
REMOVE = "integration remove web --confirm p1-web"
SITE = "/etc/nginx/conf.d/zz-hsmctl-web.conf"
DROP_IN = "/etc/systemd/system/nginx.service.d/hsmctl-web.conf"
SHOP = {"/etc/nginx/conf.d/shop.conf": HostFile("server { listen 443 ssl; server_name a.test; }")}
THEIRS = HostFile("# by hand\n")
ODD = 'marker "a\' $b `c` \\d #e %f;\nPATH="g"'


def with_token(world, **values) -> None:
    world.context = replace(world.context, tokens=(replace(world.context.tokens[0], **values),))


def interrupted(world, connections: int) -> str:
    """The command that resumes an apply; it has saved the files after 2 connections, and written them after 3."""
    world.host.connections = connections
    world.do(APPLY, 3)
    world.host.connections = 100
    return f"operation resume {world.do('operation list -o name').out}"


@pytest.mark.parametrize(
    ("files", "words"),
    [
        (SHOP, "shop.conf:1 also serves a.test"),
        ({"/etc/nginx/conf.d/a.conf": HostFile("server {")}, "cannot check that no other site"),
        *(({path: THEIRS}, f"did not write {path}") for path in (SITE, DROP_IN, f"{WEB}/rsa.crt")),
    ],
)
def test_what_is_in_the_way_is_named_before_any_change(world, files, words) -> None:
    world.host.files.update(files)
    assert words in world.do(APPLY, 5).err
    assert (world.host.files, world.journal.written) == (BARE | files, [])


@pytest.mark.parametrize(("connections", "files"), [(2, SHOP), (3, SHOP), (2, {SITE: THEIRS})])
def test_the_host_is_read_again_before_it_changes(world, connections, files) -> None:
    resume = interrupted(world, connections)
    world.host.files.update(files)
    assert next(iter(files)) in world.do(resume, 5).err
    assert world.host.files == BARE | files


def test_no_site_is_written_beside_one_that_has_taken_its_name_since_the_plan(world) -> None:
    resume = interrupted(world, 2)
    world.host.files.update(SHOP)
    world.do(resume, 5)
    assert world.host.ran == []


def test_a_check_names_a_hidden_site_and_its_fix_works(world) -> None:
    world.do(APPLY)
    world.host.files.update(SHOP)
    assert world.problems()["other sites"].startswith("bad: the site in /etc/nginx/conf.d/shop.conf")
    world.do("integration apply web --listen 127.0.0.1:8443")
    assert world.problems() == {}


@pytest.mark.parametrize("path", [SITE, f"{WEB}/pin"])
def test_a_link_to_nothing_is_neither_replaced_nor_deleted(world, path) -> None:
    link = {path: HostFile(dangling=True)}
    world.host.files.update(link)
    assert f"did not write {path}" in world.do(APPLY, 5).err
    del world.host.files[path]
    world.do(APPLY)
    world.host.files.update(link)
    assert path in world.problems()["other files"]
    world.do("integration apply web", 5)
    assert f"{path} is kept" in world.do(REMOVE).err
    assert world.host.files == BARE | link


@pytest.mark.parametrize("files", [{}, {"/u01/db/network/admin/sqlnet.ora": HostFile()}])
def test_a_shared_file_is_deleted_only_if_it_was_created_for_the_block(world, files) -> None:
    world.host.files.update(files)
    world.do("integration apply web --product oracle")
    world.do("integration apply web")
    assert "hsmctl" in world.host.files["/u01/db/network/admin/sqlnet.ora"].content
    world.do(REMOVE)
    assert world.host.files == BARE | files


def test_a_file_that_somebody_put_in_the_place_of_ours_stays(world) -> None:
    world.do(APPLY)
    world.host.files[SITE] = THEIRS
    world.do("integration apply web", 5)
    assert f"{SITE} is kept" in world.do(REMOVE).err
    assert world.host.files == BARE | {SITE: THEIRS}


def test_files_without_their_record_are_still_ours(world) -> None:
    world.do(APPLY)
    del world.host.files[RECORD]
    world.host.open_ports = (("0.0.0.0", 443),)
    world.do(APPLY)


def test_taking_back_leaves_a_file_that_replaced_ours(world) -> None:
    resume = interrupted(world, 3)
    world.host.files[SITE], world.host.refuses = THEIRS, "nginx -t"
    world.do(resume, 5)
    assert world.host.files == BARE | {SITE: THEIRS}


def test_taking_back_keeps_what_others_edited_meanwhile(world) -> None:
    resume, main, files = interrupted(world, 3), "/etc/nginx/nginx.conf", world.host.files
    files[main] = HostFile(f"{files[main].content}# later\n")
    world.host.refuses = "nginx -t"
    world.do(resume, 5)
    assert files == BARE | {main: HostFile(f"{BARE[main].content}# later\n")}


@pytest.mark.parametrize("product", ["nginx", "apache", "haproxy", "tomcat", "java --user build"])
def test_the_values_of_a_token_are_only_in_private_files(world, product) -> None:
    with_token(world, environment={"VENDOR": ODD})
    lines = (f"plan {OPTIONS} {product}", f"apply {OPTIONS} {product} --dry-run", f"apply {OPTIONS} {product}", "check")
    said = [world.do(f"integration {line} -o json") for line in lines]
    assert "marker" not in f"{said}{world.journal.written}"
    assert {file.mode for file in world.host.files.values() if "marker" in file.content} == {0o400}
    with_token(world, environment={})
    world.do("integration apply web")
    assert parse_assignments(world.host.files[f"{WEB}/environment"].content)["VENDOR"] == ODD


def test_a_value_that_a_failing_program_writes_is_hidden(world) -> None:
    with_token(world, environment={"VENDOR": "marker"})
    world.host.refuses, world.host.complaint = "nginx -t", "no login with marker"
    assert "no login with •••" in world.do(APPLY, 5).err
    assert "marker" not in str(world.journal.written)


@pytest.mark.parametrize("variable", ["VENDOR", "OTHER"])
def test_an_earlier_value_that_a_rollback_brings_back_is_hidden(world, variable) -> None:
    def fail_handshake_and_next_test(_):
        world.host.refuses = "nginx -t"
        raise Conflict("the TLS handshake failed")

    with_token(world, environment={"VENDOR": "marker"})
    world.do(APPLY)
    with_token(world, environment={variable: "another value"})
    world.host.handshakes = fail_handshake_and_next_test
    world.host.complaint = "no login with marker"
    assert "no login with •••" in world.do("integration apply web --confirm p1-web", 5).err


@pytest.mark.parametrize("command", ["integration apply web", REMOVE])
def test_an_earlier_record_with_values_is_named_and_passes_them_on_to_nothing(world, command) -> None:
    with_token(world, environment={"VENDOR": "marker"})
    world.do(APPLY)
    record = json.loads(world.host.files[RECORD].content) | {"variables": {"VENDOR": "marker"}}
    del record["token_variables"], record["shares_port"]
    world.host.files[RECORD] = HostFile(json.dumps(record))
    assert list(world.problems()) == ["rights"]
    world.do(command)
    assert "marker" not in f"{world.journal.written}{world.host.files.get(RECORD, THEIRS).content}"


@pytest.mark.parametrize(
    ("product", "values"),
    [
        ("nginx", {"environment": {"A; user root": "marker"}}),
        ("nginx", {"environment": {"A": "marker\r"}}),
        ("nginx", {"module": "/lib/a\n[b].so"}),
        ("tomcat", {"module": "/lib/${a}.so"}),
    ],
)
def test_what_cannot_stay_text_is_refused(world, product, values) -> None:
    with_token(world, **values)
    assert "marker" not in world.do(f"integration apply {OPTIONS} {product}", 2).err
    assert world.journal.written == []


def apply_with_a_value_that_only_the_host_keeps(world) -> None:
    with_token(world, environment={"VENDOR": "marker"})
    world.do(APPLY)
    with_token(world, environment={})


def test_a_value_that_nobody_has_any_more_is_named(world) -> None:
    apply_with_a_value_that_only_the_host_keeps(world)
    del world.host.files[f"{WEB}/environment"]
    assert "no value for VENDOR" in world.do(APPLY, 5).err


def test_a_value_that_was_damaged_since_the_plan_is_refused(world) -> None:
    apply_with_a_value_that_only_the_host_keeps(world)
    resume = interrupted(world, 2)
    file = world.host.files[f"{WEB}/environment"]
    world.host.files[f"{WEB}/environment"] = replace(file, content=file.content.replace("marker", "mark\x1ber"))
    assert "its value has a control character" in world.do(resume, 2).err


def test_the_shell_and_openssl_read_values_as_they_are_meant(tmp_path) -> None:
    script = f'{format_assignment("A", ODD)}; printf %s "$A"'
    assert subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout == ODD
    path = "/a b/$HOME/#\"c'`d\\n "
    (tmp_path / "a.cnf").write_text(f"asn1 = UTF8:{openssl_value(path)}\n")
    command = ["openssl", "asn1parse", "-genconf", tmp_path / "a.cnf"]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout.endswith(f":{path}\n")


def test_an_operation_is_not_resumed_with_another_token_or_host(world) -> None:
    resume, context, files = interrupted(world, 2), world.context, dict(world.host.files)
    with_token(world, environment={"SOFTHSM2_CONF": "/other"})
    assert "cannot be resumed here" in world.do(resume, 5).err
    world.context = context
    del world.host.files["/etc/hsmctl/integrations/.web.before"]
    assert "does not have the files that the operation saved" in world.do(resume, 5).err
    world.host.files.update(files)
    world.do(resume)


def test_an_operation_is_not_resumed_with_a_token_that_has_another_label(world, monkeypatch) -> None:
    resume = interrupted(world, 2)
    objects = world.real["alpha"].objects
    facts = replace(objects.describe(), label="other")
    monkeypatch.setattr(objects, "describe", lambda: facts)
    assert "its label or environment differs" in world.do(resume, 4).err


def test_an_operation_is_not_resumed_over_the_record_of_another_operator(world) -> None:
    resume = interrupted(world, 3)
    record = json.loads(world.host.files[RECORD].content) | {"listen": "8443"}
    world.host.files[RECORD] = HostFile(json.dumps(record))
    assert "its record has changed since the plan was made" in world.do(resume, 5).err


def test_a_request_replaces_only_a_request(world, tmp_path) -> None:
    request = f"integration apply web --product java --user a --key tls --csr-out {tmp_path}"
    for _ in range(2):
        world.do(request)
    (tmp_path / "web-rsa.csr").write_text("notes")
    assert "not an earlier output" in world.do(request, 5).err


def test_no_key_is_created_for_a_request_that_cannot_be_written(world, tmp_path) -> None:
    (tmp_path / "web-ec.csr").write_text("notes")
    world.do(f"integration apply web --product java --user a --generate ec --csr-out {tmp_path}", 5)
    assert world.journal.written == []
