"""`integration plan`, `apply` and `remove`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import chain
from typing import TYPE_CHECKING

import click

from hsmctl.base.errors import ExitCode
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.change_view import PlanShown, plan_document, plan_lines, short_plan_lines
from hsmctl.cli.session import Session
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.integration.commands.options import host_option, with_integration_options
from hsmctl.integration.rules.options import IntegrationOptions

if TYPE_CHECKING:
    from hsmctl.integration.plans import IntegrationPlans


@dataclass(frozen=True, slots=True, kw_only=True)
class IntegrationPlanShown:
    """A plan with the changes of its files."""

    plan: PlanShown
    files: Mapping[str, str]
    """The lines that change, by path on the host, without secrets."""


@verb("plan", "hsmctl integration plan web --product nginx --server-name a.test --generate ec --self-signed")
@with_integration_options
@time_limited()
def plan(session: Session, wanted: IntegrationOptions) -> int:
    """Show what `integration apply` would do, with every line that it would write."""
    session.check_account()
    planned = _plans(session).apply(wanted)
    made = session.connection.operations.with_preconditions(planned.plan)
    document = IntegrationPlanShown(plan=plan_document(made), files=planned.differences)
    return session.show(
        _view(session.out.runnable(made)), document, code=ExitCode.CONFLICT if made.unmet else ExitCode.OK
    )


@verb(
    "apply",
    "hsmctl integration apply web --product nginx --server-name a.test --generate ec --ca-key ca",
    "hsmctl integration apply web --key tls-2027 --cert tls-2027.pem",
    "hsmctl integration apply signer --product java --user build --key code --cert code.pem",
    "hsmctl integration apply tde --product oracle --host db1",
)
@with_integration_options
@changes
def apply(session: Session, wanted: IntegrationOptions, options: ChangeOptions) -> int:
    """Configure a server or program to use keys on the HSM, or change or repair that setup.

    Options that are left out keep their values. The service is restarted only after the test of its configuration. If
    that test or a TLS handshake fails, the earlier files are put back.
    """
    return run_change(session, options, lambda: _plans(session).apply(wanted).plan)


@verb("remove", "hsmctl integration remove web --dry-run", "hsmctl integration remove web --host app1")
@click.argument("name")
@host_option
@changes
def remove(session: Session, name: str, host: str, options: ChangeOptions) -> int:
    """Remove everything that `integration apply` wrote on a host. The keys stay on the HSM."""
    return run_change(session, options, lambda: _plans(session).remove(name, host))


def _plans(session: Session) -> IntegrationPlans:
    from hsmctl.integration.plans import IntegrationPlans

    return session.connection.use(IntegrationPlans)


def _view(made: Plan) -> View[IntegrationPlanShown]:
    """Return the view of this plan, whose checks are folded unless the page is wide."""

    def lines(shown: IntegrationPlanShown, page: Page) -> Iterator[str]:
        if page.wide:
            return _lines(shown, page)
        return chain(_file_lines(shown), short_plan_lines(made, page.clusters))

    return replace(PLAN, lines=lines)


def _lines(shown: IntegrationPlanShown, page: Page) -> Iterator[str]:
    yield from _file_lines(shown)
    yield from plan_lines(shown.plan, page.clusters)


def _file_lines(shown: IntegrationPlanShown) -> Iterator[str]:
    for path, difference in shown.files.items():
        yield path
        yield from (f"  {line.expandtabs(4)}" for line in difference.splitlines())
        yield ""


PLAN: View[IntegrationPlanShown] = View(
    schema="integration.plan@1", document=IntegrationPlanShown, lines=_lines, names=lambda shown: shown.files
)
