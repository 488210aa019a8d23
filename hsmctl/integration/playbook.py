"""How to run the plans of integrations."""

from __future__ import annotations

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.polling import Wait
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.operation import OperationFailed, StepResults
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.integration.host_runners import HOST_STEPS, ServiceHostStep
from hsmctl.integration.io.shell_host import ServiceHosts
from hsmctl.integration.key_runners import KEY_STEPS, ServiceKeyStep
from hsmctl.integration.rules.steps import IntegrationAction, IntegrationChange
from hsmctl.integration.service_keys import planned_keys

_WITH_LOGIN = (*KEY_STEPS, IntegrationAction.COPY_LAB_KEYS, IntegrationAction.WRITE_FILES)


class IntegrationSteps(Service):
    """Runs the plans of integrations."""

    def playbook(self) -> Playbook:
        """How the steps are run. One that was interrupted is run again."""
        on_hsm, on_host = (Runner(run, lambda _, __: None, uses=_uses) for run in (self._on_hsm, self._on_host))
        return Playbook({**dict.fromkeys(KEY_STEPS, on_hsm), **dict.fromkeys(HOST_STEPS, on_host)})

    def _on_hsm(self, step: Step, found: StepResults) -> Wait[StepResults]:
        yield from ()
        change = IntegrationChange.of(step, found)
        hsm = planned_keys(self.connection, change)
        try:
            return KEY_STEPS[step.action](ServiceKeyStep(hsm, change.integration, step.inputs))
        except (Conflict, UsageError) as error:
            # The fix is another option, and so another plan, which uses the keys that this one has created.
            raise OperationFailed(error.what, error.why, error.hint) from error

    def _on_host(self, step: Step, found: StepResults) -> Wait[StepResults]:
        yield from ()
        change = IntegrationChange.of(step, found)
        with self.use(ServiceHosts).open(change.integration.host) as host:
            ServiceHostStep(self.connection, host, change, step).run()
        return {}


def _uses(step: Step, found: StepResults) -> Uses:
    """Certificates are in the plan. A cluster is found by its id, whatever the name of its token."""
    change = IntegrationChange.of(step, found)
    one, logs_in = change.integration, step.action in _WITH_LOGIN and not change.removes
    token = one.token if logs_in and not one.cluster_id else ""
    return Uses(
        files=(change.password_file if logs_in else "", step.inputs.get("path", "")),
        clients=(one.host,) if step.action in HOST_STEPS else (),
        tokens=(token, step.inputs.get("ca_token", "")),
    )
