"""The site of an integration takes no request from another site, whatever file that is in."""

import pytest
from support.integration.service_world import MemoryFiles, MemoryServiceHost

from hsmctl.base.errors import Conflict
from hsmctl.integration.rules.host import LAYOUTS, HostFile
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.server_configuration import other_sites

NGINX = "http { include conf.d/*.conf; include /etc/nginx/sites/*; }\nstream { include streams/*; }\n"
APACHE = (
    "LoadModule ssl_module x\n<IfModule mod_ssl.c>\nListen 443\n</IfModule>\nIncludeOptional sites-enabled/*.conf\n"
)
SHOP = "shop.example.com"


def sites(product, files, listen="443", name=SHOP, sockets=()):
    home = LAYOUTS[Product(product)][0].home
    host = MemoryServiceHost(MemoryFiles({f"{home}/{path}": HostFile(text) for path, text in files.items()}))
    host.open_ports = sockets
    one = Integration(name="web", host="a", product=Product(product), home=home, listen=listen, server_names=(name,))
    return other_sites(host, one, None)


def verdict(found) -> str:
    finding = found.finding()
    return f"{finding.level}: {finding.says}"


@pytest.mark.parametrize(
    "names",
    [
        *(SHOP, "a.test SHOP.Example.com", f'"{SHOP}"', "*.example.com", ".example.com", f".{SHOP}", "shop.*"),
        *(r"~^(?<part>\w+)\.example\.com$", r'"~^[a-z]{4}\."', r"~\Kunknown", "a.test; include names"),
    ],
)
def test_nginx_finds_the_name_however_it_is_written(names) -> None:
    site = f"# server {{\nserver {{\n listen 443 ssl default_server;\n server_name {names};\n}}"
    found = sites("nginx", {"nginx.conf": NGINX, "sites/shop": site, "names": f"server_name {SHOP};"})
    assert f"bad: the site in /etc/nginx/sites/shop:3 also serves {SHOP}" in verdict(found)
    assert "--listen 127.0.0.1:8443" in found.finding().fix


@pytest.mark.parametrize(
    ("file", "body", "listen", "words"),
    [
        ("sites/a", "listen 443 ssl; server_name a.test;", "443", "as the default site"),
        ("conf.d/a.conf", "listen 443 ssl; server_name a.test;", "443", "ok:"),
        ("sites/a", "listen *:443 ssl default_server; server_name a.test;", "443", "ok:"),
        ("sites/a", "listen 443 ssl default_server; server_name _;", "443", "serves every name"),
        ("sites/a", "listen 443 ssl default_server; return 444;", "443", "ok:"),
        ("sites/a", "listen 8080 default_server; server_name a.test;", "8080", "without TLS"),
        ("sites/a", "server_name a.test;", "80", "without TLS"),
        ("sites/a", "listen 443 ssl default_server; server_name a.test;", "10.0.0.5:443", "takes the connections"),
        ("sites/a", "listen localhost:443 ssl; server_name a.test;", "127.0.0.1:443", "as the default site"),
        ("sites/a", "listen 10.0.0.5:443 ssl; server_name a.test;", "443", "ok:"),
        ("sites/a", f"listen [::]:443 ssl; listen 443 quic; server_name {SHOP};", "443", "ok:"),
        ("sites/a", "listen [::]:443 ssl ipv6only=off;", "443", "also listens"),
        ("sites/a", f"listen 443 ssl; server_name {SHOP};", "127.0.0.1:8443", "ok:"),
        ("streams/a", "listen 440-450;", "443", "also listens"),
        ("streams/a", "listen 443 udp;", "443", "ok:"),
    ],
)
def test_nginx_keeps_the_default_site_and_the_protocol_of_a_port(file, body, listen, words) -> None:
    assert words in verdict(sites("nginx", {"nginx.conf": NGINX, file: f"server {{ {body} }}"}, listen))


@pytest.mark.parametrize(("names", "level"), [(SHOP, "ok"), ("*.com", "bad"), ("www.*", "bad"), ("~^www", "bad")])
def test_a_wildcard_of_nginx_takes_only_what_no_name_matches(names, level) -> None:
    files = {"nginx.conf": NGINX, "conf.d/a.conf": f"server {{ listen 443 ssl; server_name {names}; }}"}
    assert sites("nginx", files, name="*.example.com").finding().level == level


@pytest.mark.parametrize(
    ("product", "files", "words"),
    [
        ("nginx", {"nginx.conf": "http { include sites/*; }"}, "add 'include /etc/nginx/conf.d/*.conf;'"),
        ("nginx", {"nginx.conf": NGINX, "conf.d/a.conf": "server { listen 443 ssl proxy_protocol; }"}, "PROXY"),
        ("apache", {"apache2.conf": "Listen 443"}, "add 'IncludeOptional /etc/apache2/sites-enabled/*.conf'"),
        ("apache", {"apache2.conf": APACHE + "RemoteIPProxyProtocol On"}, "PROXY"),
        ("apache", {"apache2.conf": APACHE.replace("443", "10.0.0.5:443")}, "--listen 10.0.0.5:443"),
    ],
)
def test_what_keeps_clients_from_the_site_is_named(product, files, words) -> None:
    (found,) = sites(product, files).obstacles()
    assert words in f"{found.says} {found.fix}"


@pytest.mark.parametrize(("without", "lacks"), [("#", False), ("Listen 443", True), ("LoadModule ssl_module x", False)])
def test_apache_with_mod_ssl_and_no_listen_needs_one(without, lacks) -> None:
    assert sites("apache", {"apache2.conf": APACHE.replace(without, "")}).lacks_listen is lacks


def virtual_host(*lines, where="*:443") -> str:
    return "\n".join((f"<VirtualHost {where}>", "SSLEngine on", *lines, "</VirtualHost>", ""))


@pytest.mark.parametrize(
    ("file", "text", "words"),
    [
        ("a", virtual_host("servername https://SHOP.example.com:443"), "also serves"),
        ("a", virtual_host("ServerName a.test", "ServerAlias b.test \\\n sho?.*"), "also serves"),
        ("a", f"Define N {SHOP}\n" + virtual_host("ServerName ${N}", where="[::1]:1 _default_:443"), "also serves"),
        ("a", f"<Macro M $n>\n{virtual_host('ServerName $n')}</Macro>\nUse M {SHOP}", "a.conf:7 also serves"),
        ("a", virtual_host("ServerName ${UNSET}"), "unknown:"),
        ("a", virtual_host("ServerName a.test"), "ok:"),
        ("zzz", virtual_host("ServerName a.test"), "as the default site"),
        ("a", virtual_host(), "serves every name"),
        ("a", virtual_host("ServerName a.test", "SSLEngine off"), "without TLS"),
        ("a", virtual_host("ServerName a.test", where="*"), "takes the connections"),
        ("a", f"<IfModule !ssl_module>\n{virtual_host()}</IfModule>", "ok:"),
        ("a", f"<IfDefine X>\n{virtual_host()}</IfDefine>", "serves every name"),
        ("a", "SSLEngine on", "from the main server"),
        ("a", "DocumentRoot /var/www", "ok:"),
    ],
)
def test_apache(file, text, words) -> None:
    found = sites("apache", {"apache2.conf": APACHE, f"sites-enabled/{file}.conf": text})
    assert words in verdict(found)
    assert found.has_listen


@pytest.mark.parametrize(
    ("line", "level"),
    [
        *((f"bind {each}", "bad") for each in (":443", "*:80,:::443 v4v6", "ipv4@10.0.0.5:400-500", '":${P}"')),
        *((f"bind {each}", "ok") for each in (":80", "quic4@:443", "/run/a:443", "10.0.0.6:443")),
        *(("# bind :443", "ok"), ('bind ":$UNSET"', "unknown"), ("stats socket ipv4@*:443", "bad")),
    ],
)
def test_haproxy(line, level) -> None:
    files = {"haproxy.cfg": "global\n setenv P 443\n", "conf.d/a.cfg": f"frontend a\n {line}\n"}
    assert sites("haproxy", files, "10.0.0.5:443").finding().level == level


@pytest.mark.parametrize(
    ("text", "level"),
    [
        ("<Server><Connector\n port = '443'/>", "bad"),
        ('<Server><!-- <Connector port="443"/> --><Connector port="80" redirectPort="443"/>', "ok"),
        ('<Server port="-1" portOffset="3"><Connector port="${known}"/>', "bad"),
        ('<Server><Connector port="${unset}"/>', "unknown"),
        ('<!DOCTYPE a [<!ENTITY b SYSTEM "more.xml">]><Server>&b;', "bad"),
    ],
)
def test_tomcat(text, level) -> None:
    files = {"server.xml": text, "catalina.properties": "known=440", "more.xml": '<Connector port="443"/>'}
    assert sites("tomcat", files).finding().level == level


def test_a_port_of_another_program_is_not_shared() -> None:
    found = sites("haproxy", {"haproxy.cfg": "global\n"}, sockets=[("::", 443), ("127.0.0.1", 8443)])
    assert "port 443 is in use" in verdict(found)
    assert found.finding().fix.endswith("--listen 8444")


@pytest.mark.parametrize(
    ("product", "files"),
    [
        *(("nginx", {"nginx.conf": each}) for each in ("http {", "}", "include gone;", "include nginx.conf;")),
        *(("apache", {"apache2.conf": each}) for each in ("<A b>", "</A>", "Include gone", "Include *", "Use M")),
        ("tomcat", {}),
        ("tomcat", {"server.xml": '<!DOCTYPE a [<!ENTITY b SYSTEM "gone.xml">]><Server>&b;'}),
    ],
)
def test_a_configuration_that_cannot_be_followed_is_an_error(product, files) -> None:
    with pytest.raises(Conflict, match="cannot read /etc/"):
        sites(product, files)
