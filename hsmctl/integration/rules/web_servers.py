"""Generates the configuration with which NGINX, Apache httpd or HAProxy serves a TLS site with HSM keys.

`files.py` calls `server_parts` with the site's settings, an `Integration`, and `integration apply` writes the result on
the host. The set-up follows the CloudHSM user guide, page third-offload-linux-openssl.
"""

from collections.abc import Iterator, Mapping, Sequence
from textwrap import indent

from hsmctl.integration.rules.file_parts import TOP, FilePart, MarkedBlock, OwnFile, lines, numbered_lines
from hsmctl.integration.rules.host import HostFile, layout_of, main_file
from hsmctl.integration.rules.integration import ENGINES, LOCAL_FILES, HsmLibrary, Integration, Product
from hsmctl.integration.rules.openssl import key_source

CHROOT = r"[ \t]*chroot[ \t]"
"""Matches HAProxy's `chroot` line, which is commented out because its workers must open the library's files."""
_TOPIC = "configuration"
"""The name under which `integration check` reports problems with these files."""
_CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"
"""Cipher suites in which the key only signs. RSA key exchange would need a key that can also decrypt."""


def server_parts(integration: Integration, variables: Sequence[str]) -> Iterator[FilePart]:
    """Yield the files and blocks that configure the site.

    Args:
        variables: The names of the service's environment variables.
    """
    if integration.product is Product.NGINX:
        yield _tls_file(integration, _nginx_tls(integration))
        yield _nginx_main_block(integration, variables)
        yield _site_file(integration, _nginx_site(integration))
    elif integration.product is Product.APACHE:
        yield _tls_file(integration, _apache_tls(integration))
        yield _site_file(integration, lines(*_apache_global_lines(integration)) + _apache_site(integration))
    else:
        yield MarkedBlock(
            path=main_file(integration), topic=_TOPIC, content=_haproxy_sections(integration), disables=CHROOT
        )


def _tls_file(integration: Integration, settings: Iterator[str]) -> OwnFile:
    """Return tls.conf, which has the key settings so that the operator's own sites can include them too."""
    return OwnFile(path=integration.path("tls.conf"), topic=_TOPIC, content=lines(*settings))


def site_path(integration: Integration) -> str:
    """Return the path of the file that defines the site.

    Its name sorts last, because Red Hat's ssl.conf sets SSLCryptoDevice too, and the last setting wins.
    """
    return f"{integration.home}/{layout_of(integration).sites}/zz-hsmctl-{integration.name}.conf"


def has_site(integration: Integration, parts: Sequence[FilePart], host_files: Mapping[str, HostFile]) -> bool:
    """Return whether the host has the site of an installed integration, which somebody may have disabled."""
    path = site_path(integration) if layout_of(integration).sites else main_file(integration)
    text = host_files.get(path, HostFile()).content
    return any(
        integration.port in line.partition("#")[0]
        for part in parts
        if part.path == path
        for line in numbered_lines(integration.name, part, text).values()
    )


def _site_file(integration: Integration, content: str) -> OwnFile:
    """Return the site's file. It lies in the server's folder, so its first line (`mark`) identifies it as hsmctl's."""
    note = f"# Written by hsmctl integration apply {integration.name}, which replaces changes."
    return OwnFile(path=site_path(integration), topic=_TOPIC, content=f"{note}\n{content}", mark=note)


def _format_section(head: str, *body: str, end: str = "") -> str:
    return lines(head) + indent(lines(*body), "    ") + lines(end)


def _nginx_main_block(integration: Integration, variables: Sequence[str]) -> MarkedBlock:
    """Return the block for the top of nginx.conf: the engine, and an `env` line for each variable.

    NGINX removes from its workers every variable that no `env` line names.
    """
    engine = ENGINES.get(integration.library, "")
    content = lines(engine and f"ssl_engine {engine};", *(f"env {name};" for name in variables))
    return MarkedBlock(path=main_file(integration), topic=_TOPIC, content=content, before=TOP)


def _nginx_tls(integration: Integration) -> Iterator[str]:
    prefix = "engine:pkcs11:" if integration.library is HsmLibrary.PKCS11_ENGINE else ""
    for key in integration.keys:
        yield f"ssl_certificate {integration.path(f'{key.kind}.crt')};"
        yield f'ssl_certificate_key "{prefix}{key_source(integration, key)}";'
    yield "ssl_protocols TLSv1.2 TLSv1.3;"
    yield f"ssl_ciphers {_CIPHERS};"


def _nginx_site(integration: Integration) -> str:
    proxy = (
        "proxy_set_header Host $host;",
        "proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;",
        "proxy_set_header X-Forwarded-Proto https;",
        f"location / {{ proxy_pass http://{integration.upstream}; }}",
    )
    return _format_section(
        "server {",
        f"listen {integration.listen} ssl;",
        f"server_name {' '.join(integration.server_names)};",
        f"include {integration.path('tls.conf')};",
        f"include {integration.path(LOCAL_FILES)};" if integration.includes_local else "",
        *(proxy if integration.upstream else ("return 204;",)),
        end="}",
    )


def _apache_tls(integration: Integration) -> Iterator[str]:
    yield "SSLEngine on"
    for key in integration.keys:
        yield f"SSLCertificateFile {integration.path(f'{key.kind}.crt')}"
        yield f'SSLCertificateKeyFile "{key_source(integration, key)}"'
    yield "SSLProtocol -all +TLSv1.2 +TLSv1.3"
    yield f"SSLCipherSuite {_CIPHERS}"


def _apache_global_lines(integration: Integration) -> Iterator[str]:
    """Yield the lines outside the virtual host, which open the port and load the modules.

    A second `Listen` for a port is an error, so none is written if Apache already has one (`shares_port`). With mod_ssl
    enabled the package normally listens on port 443, so for that port the line applies only if mod_ssl is not loaded
    yet. It is unconditional if planning found that nothing else opens the port (`opens_port`).
    """
    listen = f"Listen {integration.listen} https"
    if not integration.shares_port:
        yield (
            _wrap_unless_module_loaded("ssl", listen)
            if integration.port == "443" and not integration.opens_port
            else listen
        )
    folder = "modules" if integration.home == "/etc/httpd" else "/usr/lib/apache2/modules"
    for module in ("ssl", "proxy", "proxy_http", "headers") if integration.upstream else ("ssl", "alias"):
        yield _wrap_unless_module_loaded(module, f"LoadModule {module}_module {folder}/mod_{module}.so")
    if integration.library is HsmLibrary.CLOUDHSM_ENGINE:
        yield "SSLCryptoDevice cloudhsm"


def _wrap_unless_module_loaded(module: str, line: str) -> str:
    return _format_section(f"<IfModule !{module}_module>", line, end="</IfModule>").rstrip()


def _apache_site(integration: Integration) -> str:
    proxy = (
        "ProxyPreserveHost On",
        "RequestHeader set X-Forwarded-Proto https",
        f"ProxyPass / http://{integration.upstream}/",
        f"ProxyPassReverse / http://{integration.upstream}/",
    )
    return _format_section(
        f"<VirtualHost {integration.address or '*'}:{integration.port}>",
        f"ServerName {concrete_server_name(integration)}",
        f"ServerAlias {' '.join(integration.server_names)}",
        f"Include {integration.path('tls.conf')}",
        f"IncludeOptional {integration.path(LOCAL_FILES)}" if integration.includes_local else "",
        *(proxy if integration.upstream else ("Redirect 204 /",)),
        end="</VirtualHost>",
    )


def _haproxy_sections(integration: Integration) -> str:
    providers = _format_section("global", "ssl-provider default", "ssl-provider cloudhsm")
    certificates = " ".join(f"crt {key_source(integration, key)}" for key in integration.keys)
    proxy = (
        "option forwardfor",
        "http-request set-header X-Forwarded-Proto https",
        f"server upstream {integration.upstream}",
    )
    return (providers if integration.library is HsmLibrary.CLOUDHSM_PROVIDER else "") + _format_section(
        f"listen hsmctl-{integration.name}",
        "mode http",
        f"bind {integration.address}:{integration.port} ssl ssl-min-ver TLSv1.2 ciphers {_CIPHERS} {certificates}",
        *(proxy if integration.upstream else ("http-request return status 204",)),
    )


def concrete_server_name(integration: Integration) -> str:
    """Return the site's first name, with a wildcard replaced by `hsmctl` so that a client can request it."""
    return next(iter(integration.server_names), "localhost").replace("*", "hsmctl")
