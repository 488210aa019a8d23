"""The commands `integration plan`, `integration apply` and `integration remove`."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import chain
from typing import TYPE_CHECKING

import click

from hsmctl.app import plans
from hsmctl.base.errors import ExitCode
from hsmctl.change.rules.interlock import BREAK_WAIVER
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.change import ChangeOptions, allow_break_option, changes, may_break, run_change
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
    """The output of `integration plan`: the plan, and the diff of each file that it changes."""

    plan: PlanShown
    files: Mapping[str, str]
    """The lines that change, by path on the host, without secrets."""


@verb("plan", "hsmctl integration plan web --product nginx --server-name a.test --generate ec --self-signed")
@with_integration_options
@allow_break_option
@time_limited()
def plan(session: Session, wanted: IntegrationOptions, allow_break: str) -> int:
    """Show what `integration apply` would do, with every line that it would write."""
    session.check_account()
    planned = _plan_service(session).apply(replace(wanted, verb="plan"))
    playbook = plans.playbook_of(session.connection, planned.plan.noun)
    checked_plan = session.connection.operations.with_preconditions(planned.plan, playbook)
    checked_plan = checked_plan.with_waivers({BREAK_WAIVER: allow_break})
    document = IntegrationPlanShown(plan=plan_document(checked_plan), files=planned.differences)
    return session.show(
        _plan_view(session.out.runnable(checked_plan)),
        document,
        code=ExitCode.CONFLICT if checked_plan.unmet else ExitCode.OK,
    )


@verb(
    "apply",
    "hsmctl integration apply web --product nginx --server-name a.test --crypto-user www --generate ec --ca-key ca",
    "hsmctl integration apply web --key tls-2027 --cert tls-2027.pem",
    "hsmctl integration apply signer --product java --user build --crypto-user signer --key code --cert code.pem",
    "hsmctl integration apply tde --product oracle --host db1",
)
@with_integration_options
@changes
@may_break
def apply(session: Session, wanted: IntegrationOptions, options: ChangeOptions) -> int:
    """Configure a server or program to use keys on the HSM, or change or repair that setup.

    Options that are left out keep their values. The service is restarted only after the test of its configuration. If
    that test or a TLS handshake fails, the earlier files are put back.
    """
    return run_change(session, options, lambda: _plan_service(session).apply(wanted).plan)


@verb("remove", "hsmctl integration remove web --dry-run", "hsmctl integration remove web --host app1")
@click.argument("name")
@host_option
@changes
def remove(session: Session, name: str, host: str, options: ChangeOptions) -> int:
    """Remove everything that `integration apply` wrote on a host. The keys stay on the HSM."""
    return run_change(session, options, lambda: _plan_service(session).remove(name, host))


def _plan_service(session: Session) -> IntegrationPlans:
    """Return the planning service, which is imported only when a command needs it."""
    from hsmctl.integration.plans import IntegrationPlans

    return session.connection.use(IntegrationPlans)


def _plan_view(checked_plan: Plan) -> View[IntegrationPlanShown]:
    """Return the view that prints this plan; its preconditions are listed in full only with `-o wide`."""

    def lines(shown: IntegrationPlanShown, page: Page) -> Iterator[str]:
        if page.wide:
            return _full_plan_lines(shown, page)
        return chain(_diff_lines(shown), short_plan_lines(checked_plan, page.clusters))

    return replace(PLAN, lines=lines)


def _full_plan_lines(shown: IntegrationPlanShown, page: Page) -> Iterator[str]:
    yield from _diff_lines(shown)
    yield from plan_lines(shown.plan, page.clusters)


def _diff_lines(shown: IntegrationPlanShown) -> Iterator[str]:
    for path, difference in shown.files.items():
        yield path
        yield from (f"  {line.expandtabs(4)}" for line in difference.splitlines())
        yield ""


PLAN: View[IntegrationPlanShown] = View(
    schema="integration.plan@1", document=IntegrationPlanShown, lines=_full_plan_lines, names=lambda shown: shown.files
)
