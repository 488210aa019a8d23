"""The command `key issue`, which issues a certificate for a CSR with a CA key in a cluster or token.

This file collects the options in a `CertificateOrder`, lets `CertificateIssuer` check and sign the request, and writes
the certificate or its chain to a file or to standard output.
"""

from pathlib import Path

import click

from hsmctl.base.errors import UsageError
from hsmctl.cli.parameters import Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.key.commands.file_input import read_all
from hsmctl.key.commands.file_output import out_option, write_or_return
from hsmctl.key.commands.issue_output import ISSUED, CertificateWritten
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.key.io.certificates import is_signed_with_eddsa
from hsmctl.key.rules.issuing import LONGEST_PATH, CertificateOrder, CertificateProfile
from hsmctl.key.using.certificate_issuer import CertificateIssuer
from hsmctl.token.rules.key import text


@verb(
    "issue",
    "hsmctl key issue root-2027 tls.csr --ca-cert root.pem --days 90 --out tls.pem",
    "hsmctl key issue root-2027 issuing.csr --for ca --for code-signing --out issuing.pem",
    "hsmctl key issue issuing-2027 node.csr --for server --for client --out node.pem",
    "hsmctl key issue issuing-2027 tls.csr --host www.example.com --chain --out fullchain.pem",
    rare=True,
)
@click.argument("key", type=Completed("key"))
@click.argument("csr", type=click.Path(dir_okay=False, allow_dash=True))
@click.option(
    "--for",
    "purposes",
    type=click.Choice([profile.value for profile in CertificateProfile]),
    multiple=True,
    help="Purpose: TLS server, TLS client, code signing, or a CA, which the others then limit. Default: server.",
)
@click.option(
    "--ca-cert",
    type=click.Path(dir_okay=False),
    help="Certificate or chain of the CA. Default: the certificate stored with its key.",
)
@click.option("--days", type=click.IntRange(1, 36_500), help="Days until it expires. Default: 365, for a CA 1825.")
@click.option("--subject", metavar="NAME", default="", help="Subject name. Default: that of the request.")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="NAME",
    help="DNS name or IP address. Can be repeated. Default: those of the request.",
)
@click.option(
    "--path-length",
    cls=Rare,
    type=click.IntRange(0, LONGEST_PATH),
    default=0,
    help="Levels of CAs allowed below a new CA. Default: 0.",
)
@click.option(
    "--policy-oid",
    "policies",
    cls=Rare,
    multiple=True,
    metavar="OID[=URL]",
    help="Certificate policy, and the address of its text. Can be repeated.",
)
@click.option(
    "--crl-url", "crl_urls", cls=Rare, multiple=True, metavar="URL", help="Address of the CA's revocation list."
)
@click.option(
    "--ocsp-url", "ocsp_urls", cls=Rare, multiple=True, metavar="URL", help="Address of the CA's OCSP responder."
)
@click.option(
    "--issuer-url", "issuer_urls", cls=Rare, multiple=True, metavar="URL", help="Address of the CA's certificate."
)
@click.option(
    "--hash",
    "digest",
    cls=Rare,
    type=click.Choice(["sha256", "sha384", "sha512"]),
    help="Hash for the signature. Default: depends on the CA's key.",
)
@click.option("--chain", is_flag=True, help="Append the CA's certificates, except the root.")
@out_option
@with_token_options
def issue_certificate(
    session: Session,
    choice: TokenChoice,
    key: str,
    csr: str,
    purposes: tuple[str, ...],
    ca_cert: str | None,
    days: int | None,
    subject: str,
    hosts: tuple[str, ...],
    path_length: int,
    policies: tuple[str, ...],
    crl_urls: tuple[str, ...],
    ocsp_urls: tuple[str, ...],
    issuer_urls: tuple[str, ...],
    digest: str | None,
    out: Path | None,
    *,
    chain: bool,
) -> int:
    """Issue the certificate for a signing request (CSR) with a CA key in a cluster or token.

    The request gives the public key, the subject and the alternative names. A CA also keeps the limits of its request,
    or else of its stored certificate, such as name constraints and policies. The options decide the rest, and a warning
    names each extension that was left out or changed. A request that is not a server's needs --for, which can be
    repeated. The certificate never expires after its CA, and it is recorded in the journal.
    """
    name = choice.key_name(key)
    ca_first = sorted(dict.fromkeys(purposes), key=lambda purpose: purpose != CertificateProfile.CA)
    profiles = tuple(map(CertificateProfile, ca_first)) or (CertificateProfile.SERVER,)
    order = CertificateOrder(
        purposes=profiles,
        is_purpose_assumed=not purposes,
        days=days,
        subject=subject,
        hosts=hosts,
        path_length=path_length,
        hash=digest or "",
        policies=policies,
        crl_urls=crl_urls,
        ocsp_urls=ocsp_urls,
        issuer_urls=issuer_urls,
    )
    request = read_all(csr, "request", choice.seconds, is_x509=True)
    ca_file = b""
    if ca_cert:
        ca_file = read_all(ca_cert, "certificate", choice.seconds, is_x509=True)
        if not ca_file:
            raise UsageError(ca_cert, "the file is empty", "give the CA's certificate")
    issued = session.connection.use(CertificateIssuer).issue(
        choice.single_token(name.uri), name, request, order, ca_file=ca_file, seconds=choice.seconds
    )
    if is_signed_with_eddsa(issued.pem):
        warn_if_typed(session, ("digest",), "with eddsa")
    pem = issued.chain if chain else issued.pem
    written = write_or_return(key, "certificate", out, pem)
    document = CertificateWritten(
        key=key,
        profile=profiles[0],
        purposes=profiles,
        certificate=issued.facts,
        names=issued.names,
        written_to=written.written_to,
        text=written.text,
    )
    warnings = list(issued.warnings)
    if chain and issued.missing_issuer:
        warnings.append(
            f"the chain does not include the issuer {issued.missing_issuer}; unless it is a root that clients "
            "trust, add it to the --ca-cert file"
        )
    elif issued.missing_issuer:
        session.out.say(f"note: not checked against the issuer {issued.missing_issuer}; add it to the --ca-cert file")
    if written.text is not None:  # the answer is then only PEM
        names = ", ".join(filter(None, (issued.facts.subject, *issued.names)))
        session.out.say(f"note: issued for {text(names.encode())}")
    return session.show(ISSUED, document, warnings=tuple(warnings))


verbs = (issue_certificate,)
