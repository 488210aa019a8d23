"""The command `integration guide`, which prints set-up instructions for a product.

It serves the products that hsmctl cannot configure itself, such as IIS and Vault. `IntegrationGuides` fills in the
cluster's values and checks the cluster, the crypto user and the keys. The guide for SQL Server is fixed text and needs
no access to AWS.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from textwrap import wrap

import click

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.findings import Finding
from hsmctl.cli.session import Session
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.integration.commands.check import exit_code, finding_lines
from hsmctl.integration.commands.options import cluster_option, crypto_user_option, password_option
from hsmctl.integration.guides import IntegrationGuides
from hsmctl.integration.rules.guides import GUIDES, GuideStep, GuideValues
from hsmctl.integration.rules.options import check_form


@dataclass(frozen=True, slots=True)
class GuideShown:
    """The output of `integration guide`: the instructions for a product, and the results of the checks."""

    product: str
    steps: tuple[GuideStep, ...]
    findings: tuple[Finding, ...] = ()


@verb("guide", "hsmctl integration guide iis --subject CN=www.example.com", "hsmctl integration guide vault")
@click.argument("product", type=click.Choice([*GUIDES], case_sensitive=False))
@click.option("--subject", metavar="NAME", default="", help="Subject of the certificate, for IIS and SignTool.")
@click.option("--key", metavar="LABEL", default="", help="Key to look for on every HSM. Default for Vault: vault-seal.")
@cluster_option
@crypto_user_option
@password_option
@time_limited()
def guide(
    session: Session, product: str, subject: str, key: str, cluster: str, crypto_user: str, password_file: str
) -> int:
    """Print the steps for IIS, AD CS, SignTool, Vault or SQL Server, with the values of the cluster.

    The cluster, the crypto user and the keys are checked; the exit codes are those of `integration check`.
    """
    values = GuideValues(subject=subject, key=key, crypto_user=crypto_user)
    if product == "sqlserver":
        return session.show_local(GUIDE, GuideShown(product, tuple(GUIDES[product](values))))
    if crypto_user:
        check_form("--crypto-user", crypto_user)
    if key and product == "vault":
        check_form("key label", key)
    session.check_account(cluster)
    selected_cluster = session.connection.account.cluster_or_only(cluster or None)
    shown = GuideShown(
        product, *session.connection.use(IntegrationGuides).guide(product, selected_cluster, values, password_file)
    )
    return session.show(GUIDE, shown, region=selected_cluster.region, code=exit_code(shown.findings))


def _guide_lines(shown: GuideShown, page: Page) -> Iterator[str]:
    for number, step in enumerate(shown.steps, 1):
        yield from wrap(f"{number}. {step.says}", page.width or 120, subsequent_indent="   ", break_long_words=False)
        yield from (f"     {line}" for line in step.lines)
    if shown.findings:
        yield from ("", "checked:", *finding_lines(shown.findings, page))
        yield "Not checked: the host that runs the product; to see whether it reaches the HSMs, run " + Command(
            "net explain", cluster=SAME_CLUSTER
        )


GUIDE: View[GuideShown] = View(
    schema="integration.guide@1", document=GuideShown, lines=_guide_lines, names=lambda shown: [shown.product]
)
