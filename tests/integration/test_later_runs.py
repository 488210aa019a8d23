"""An update is the difference from what is installed: it keeps what is there, and names what it drops."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from support.key.outside_ca import OutsideCa, as_pem
from support.token.softhsm_token import PASSWORD
from support.world import NOW

from hsmctl.base.private_files import write_private
from hsmctl.base.secret import Source, SourceKind
from hsmctl.integration.rules.host import HostFile

WEB = "/etc/hsmctl/integrations/web"
TLS = f"{WEB}/tls.conf"
SITE = "/etc/nginx/conf.d/zz-hsmctl-web.conf"
LATER = "/etc/nginx/conf.d/zzz.conf"
HAPROXY = "/etc/haproxy/haproxy.cfg"
RENEW = "integration apply web --self-signed"
INSTALL = f"{RENEW} --server-name a.test --key tls --product"
VERIFY = "ssl_verify_client on;\n"


@pytest.fixture
def web(world):
    world.do(f"{INSTALL} nginx")
    return world


def edit(world, path: str, old: str, new: str, **values) -> None:
    file = world.host.files[path]
    assert old in file.content
    world.host.files[path] = replace(file, content=file.content.replace(old, new, 1), **values)


def add_site(world, name: str, flags: str = "") -> None:
    world.host.files[LATER] = HostFile(f"server {{ listen 443 ssl {flags}; server_name {name}; }}")


def interrupt(world, line: str, connections: int) -> str:
    world.host.connections = connections
    world.do(line, 3)
    world.host.connections = 100
    return f"operation resume {world.do('operation list -o name').out}"


@pytest.mark.parametrize("site", [("blog.test",), ("_", "default_server")])
def test_a_later_site_is_no_conflict(web, site) -> None:
    add_site(web, *site)
    assert "warning" not in web.do(RENEW).err
    assert web.problems() == {}


def test_only_a_conflict_that_the_plan_creates_is_refused(web) -> None:
    add_site(web, "a.test blog.test")
    assert "also serves a.test" in web.do(RENEW).err
    assert "default site" not in web.do(f"{RENEW} --server-name a.test,b.test").err
    refusal = web.do(f"{RENEW} --server-name a.test,blog.test", 5).err
    assert "also serves blog.test" in refusal
    assert "off port 443" in refusal
    assert "takes the connections" in web.do(f"{RENEW} --listen 10.0.0.5:443", 5).err


def test_a_new_name_is_not_taken_from_a_catch_all_site(web) -> None:
    add_site(web, "_", "default_server")
    assert "also b.test" in web.do(f"{RENEW} --server-name a.test,b.test", 5).err


def test_a_disabled_site_does_not_come_back_over_its_successor(web) -> None:
    del web.host.files[SITE]
    add_site(web, "a.test")
    assert "also serves a.test" in web.do(RENEW, 5).err


def test_unreadable_sites_block_only_a_new_name(web) -> None:
    web.host.files[LATER] = HostFile("server {")
    assert "other sites were not checked" in web.do(RENEW).err
    web.do(f"{RENEW} --server-name b.test", 5)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--server-name b.test", "no longer serve a.test;"),
        ("--listen 8443", "no longer serve a.test on port 443, but only on port 8443"),
        ("--listen 127.0.0.1:443", "but only on 127.0.0.1:443"),
        ("--generate ec", "no longer use the RSA-2048 key tls"),
    ],
)
def test_what_is_dropped_is_named(web, options, words) -> None:
    assert words in web.do(f"{RENEW} {options} --dry-run").out


def test_an_update_that_only_adds_has_no_warning(world) -> None:
    world.do(f"{INSTALL} nginx --listen 127.0.0.1:443")
    options = "--listen 443 --server-name b.test,a.test --key tls --generate ec"
    assert "warning" not in world.do(f"{RENEW} {options} --dry-run").out


@pytest.mark.parametrize(
    ("product", "path", "before"),
    [
        ("nginx", TLS, "ssl_protocols"),
        ("nginx", SITE, "}"),
        ("nginx", "/etc/nginx/nginx.conf", "env "),
        ("nginx", f"{WEB}/run", "exec"),
        ("apache", "/etc/httpd/conf.d/zz-hsmctl-web.conf", "</VirtualHost>"),
        ("haproxy", HAPROXY, "    http-request"),
        ("tomcat", "/etc/tomcat10/server.xml", "</Connector>"),
    ],
)
def test_added_lines_stay_in_their_place_until_the_removal(world, product, path, before) -> None:
    world.do(f"{INSTALL} {product}")
    edit(world, path, before, f"added marker;\n{before}")
    world.do(f"{RENEW} --listen 8443 --generate ec")
    assert f"added marker;\n{before}" in world.host.files[path].content
    assert world.problems() == {}
    assert f"(added) of {path}" in world.do("integration remove web --confirm p1-web").err
    assert "marker;" not in str(world.journal.written)


@pytest.mark.parametrize(("kept", "problems"), [("return 204;", []), ("", ["next start", "configuration"])])
def test_a_site_of_an_earlier_release_keeps_its_lines_and_gains_the_include(web, kept, problems) -> None:
    edit(web, SITE, "return 204;", "location /a {\ndeny all;\n}\n" + kept)
    expected = web.host.files[SITE]
    edit(web, SITE, f"    include {WEB}/local*.conf;\n", "")
    record = json.loads(web.host.files[f"{WEB}/integration.json"].content)
    del record["includes_local"]
    web.host.files[f"{WEB}/integration.json"] = HostFile(json.dumps(record))
    assert list(web.problems()) == problems
    assert "reload nginx" in web.do(RENEW).err
    assert web.host.files[SITE] == expected


def test_a_local_file_outlasts_the_removal(web) -> None:
    web.host.files[f"{WEB}/local.conf"] = HostFile(VERIFY)
    assert "local.conf is kept" in web.do("integration remove web --confirm p1-web").err
    assert web.host.files[f"{WEB}/local.conf"].content == VERIFY


@pytest.mark.parametrize(
    ("product", "path", "old", "new"),
    [
        ("nginx", TLS, "TLSv1.2 ", ""),
        ("nginx", SITE, "return 204", "root /srv"),
        ("haproxy", HAPROXY, " ssl ", " ssl verify required "),
    ],
)
def test_a_changed_line_of_the_site_is_not_overwritten(world, product, path, old, new) -> None:
    world.do(f"{INSTALL} {product}")
    original = world.host.files[path]
    edit(world, path, old, new)
    edited = world.host.files[path]
    assert "own lines were replaced" in world.problems()["configuration"]
    assert f"of {path}, and does not restore" in world.do(RENEW).err
    assert world.host.files[path] == edited
    (changed,) = set(world.host.files[path].content.splitlines()) - set(original.content.splitlines())
    edit(world, path, changed, "")
    world.do(RENEW)
    assert world.host.files[path] == original


@pytest.mark.parametrize(
    ("path", "old", "new", "options"),
    [
        (SITE, "443 ssl", "443 ssl http2", "--listen 8443"),
        (SITE, "return 204", "root /srv", "--upstream app:80"),
        (TLS, "ssl_certificate_key ", "ssl_certificate_key  ", "--key tls --generate ec"),
    ],
)
def test_a_changed_line_blocks_only_an_update_in_its_place(web, path, old, new, options) -> None:
    edit(web, path, old, new)
    assert "cannot keep line" in web.do(f"{RENEW} {options} --dry-run", 5).out
    web.do(f"{RENEW} --server-name b.test")
    assert new in web.host.files[path].content
    assert "server_name b.test;" in web.host.files[SITE].content


def test_a_rollback_keeps_a_changed_line(web) -> None:
    edit(web, TLS, "TLSv1.2 ", "")
    edited = web.host.files[TLS]
    web.host.refuses = "nginx -t"
    web.do(f"{RENEW} --key tls --generate ec", 5)
    assert web.host.files[TLS] == edited


@pytest.mark.parametrize(
    ("file", "old", "new", "values", "words"),
    [
        ("tls.conf", "ssl_ciphers", "# ssl_ciphers", {}, "deletes line 4 of"),
        ("openssl.cnf", "activate = 1", "activate = marker", {}, "(activate)"),
        ("run", "exec", "touch marker\nexec", {"owner": "www-data"}, "(touch)"),
        ("run", "exec", "touch marker\nexec", {"mode": 0o777}, "(touch)"),
        ("environment", "OPENSSL_CONF=", "OPENSSL_CONF=marker", {}, "set for OPENSSL_CONF in"),
        ("rsa.crt", "", "marker\n", {}, "--cert FILE"),
    ],
)
def test_a_repair_names_what_it_discards(web, file, old, new, values, words) -> None:
    path = f"{WEB}/{file}"
    original = web.host.files[path]
    edit(web, path, old, new, **values)
    said = web.do("integration apply web").err
    assert words in said
    assert "marker" not in said
    assert web.host.files[path] == original


@pytest.mark.parametrize(("file", "old"), [("openssl.cnf", "activate = 1"), ("rsa.crt", "")])
def test_a_discarded_edit_is_kept_in_a_copy_for_root(web, file, old) -> None:
    edit(web, f"{WEB}/{file}", old, "activate = marker\n")
    said = web.do("integration apply web").err
    (path,) = (path for path in web.host.files if ".edited-" in path)
    assert f"a copy is kept in {path}" in said
    assert "activate = marker" in web.host.files[path].content
    assert web.host.files[path].mode == 0o600
    assert web.problems() == {}


def test_an_added_variable_is_lost_only_on_request(web) -> None:
    path = f"{WEB}/environment"
    original = web.host.files[path]
    edit(web, path, "", "export TOKEN='a\nmarker=b'\n")
    said = web.do(RENEW, 5).err
    assert "the service would lose TOKEN:" in said
    assert "marker" not in said
    assert "marker" in web.host.files[path].content
    web.do(f"{RENEW} --allow-break unused")
    assert web.host.files[path] == original


def test_a_certificate_that_was_renewed_on_the_host_is_not_replaced_by_the_old_one(web) -> None:
    path = f"{WEB}/rsa.crt"
    web.do(f"{RENEW} --days 200")
    Path("by-hand.pem").write_text(web.host.files[path].content)
    web.do(f"{RENEW} --days 90")
    web.host.files[path] = replace(web.host.files[path], content=Path("by-hand.pem").read_text())
    assert "add --cert FILE" in web.do("integration apply web", 5).err
    web.do("integration apply web --cert by-hand.pem")
    web.do("integration apply web")
    assert web.host.files[path].content == Path("by-hand.pem").read_text()


@pytest.mark.parametrize("key_and_days", ["tls --days 10", "ca --days 200"])
def test_a_repair_replaces_a_certificate_that_ends_sooner_or_is_another_keys(web, key_and_days, tmp_path) -> None:
    path = f"{WEB}/rsa.crt"
    original = web.host.files[path]
    web.do(f"key selfsign {key_and_days} --subject CN=a.test --out {tmp_path}/other.pem")
    web.host.files[path] = replace(original, content=(tmp_path / "other.pem").read_text())
    web.do("integration apply web")
    assert web.host.files[path] == original


def test_an_outdated_pin_is_no_edit(world) -> None:
    world.do(f"{INSTALL} tomcat")
    edit(world, f"{WEB}/environment", PASSWORD, "earlier")
    assert "warning" not in world.do(f"{RENEW} --dry-run").out


def test_a_private_file_with_added_lines_stays_private(web) -> None:
    edit(web, SITE, "}", "set $secret marker;\n}", mode=0o600, owner="deploy")
    assert "marker" not in web.do("integration plan web --listen 8443").out
    web.do(f"{RENEW} --listen 8443")
    assert web.host.files[SITE].mode == 0o600


@pytest.mark.parametrize(("connections", "refuses", "code"), [(2, "", 0), (3, "nginx -t", 5)])
def test_a_line_added_during_an_interruption_stays(web, connections, refuses, code) -> None:
    resume = interrupt(web, f"{RENEW} --generate ec", connections)
    edit(web, TLS, "", VERIFY)
    web.host.refuses = refuses
    web.do(resume, code)
    assert VERIFY in web.host.files[TLS].content
    assert web.problems() == {}


def test_a_line_changed_during_an_interruption_stays(web) -> None:
    resume = interrupt(web, "integration apply web --listen 8443", 2)
    edit(web, SITE, "443 ssl", "443 ssl http2")
    assert "would be lost" in web.do(resume, 5).err
    assert "http2" in web.host.files[SITE].content


def test_a_renewal_keeps_days_subject_and_ca_certificate(web) -> None:
    renew = "integration apply web --ca-key ca"
    web.do(f"{renew} --ca-cert ca.pem --days 30 --subject 'CN=a.test,O=\"A, B\",E=a@a.test'")
    rest = r"O=A\, B,1.2.840.113549.1.9.1=a@a.test"
    renew += " -o wide"
    assert f"CN=a.test,{rest} and tls, for 30 days" in web.do(renew).err
    assert f"CN=b.test,{rest} and web-ec, for 30 days" in web.do(f"{renew} --generate ec --server-name b.test").err
    assert "CN=c and web-ec, for 90 days" in web.do(f"{renew} --days 90 --subject CN=c").err
    assert web.problems() == {}


def test_the_default_subject_follows_the_first_name(web) -> None:
    assert "for CN=b.test and" in web.do(f"{RENEW} --server-name b.test,a.test --dry-run").out


def test_a_renewal_takes_the_newest_certificate_of_its_own_ca(web) -> None:
    renew = "integration apply web --ca-key second"
    web.do("integration apply web --ca-key ca --ca-cert ca.pem")
    web.do("key generate EC --label second --for ca")
    assert "--ca-cert" in web.do(renew, 5).err
    for days in (100, 200):
        web.do(f"key selfsign second --subject CN=Second --ca --days {days} --out {days}.pem")
    web.do(f"{RENEW} --days 3650 --allow-break test")
    assert "for 100 days" in web.do(f"{renew} --ca-cert 100.pem").err
    web.do("key cert import 200.pem --key second")
    web.do(renew)
    (key,) = web.do("integration show web -o json").document["data"]["keys"]
    assert key["root"] == (web.folder / "200.pem").read_text()


def test_the_password_file_counts_for_the_contexts_own_user(web, tmp_path) -> None:
    write_private(tmp_path / "password", PASSWORD.encode())
    token = replace(web.context.tokens[0], password=Source(SourceKind.FILE, (str(tmp_path / "missing"),)))
    web.context = replace(web.context, tokens=(token,))
    web.do(f"integration apply web --ca-key ca --ca-cert ca.pem --password-file {tmp_path}/password")


def test_a_renewal_journals_the_certificate_that_it_deletes_from_the_token(world) -> None:
    world.do(f"{INSTALL} java --user build")
    start = len(world.journal.written)
    world.do(RENEW)
    (deletion,) = (record for record in world.journal.written[start:] if record["kind"] == "key-deleted")
    assert deletion["class"] == "certificate"
    assert deletion["label"] == b"tls".hex()


@pytest.mark.parametrize(
    ("installed_length", "renewed_length", "code"),
    [(2, 1, 5), (2, 2, 0), (1, 1, 0)],
    ids=["alone", "whole", "as before"],
)
def test_a_renewal_by_another_ca_must_bring_its_issuer(web, installed_length, renewed_length, code) -> None:
    root = OutsideCa("Root", now=NOW)
    public_pem = web.do("key export tls").out
    for name, length in (("first", installed_length), ("second", renewed_length)):
        chain = OutsideCa(name, root, now=NOW).issue("a.test", public_pem, host="a.test")
        (web.folder / f"{name}.pem").write_bytes(as_pem(chain[:length]))
    web.do("integration apply web --cert first.pem")
    assert web.do("integration apply web --cert second.pem", code).code == code
