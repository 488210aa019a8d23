"""What all steps of `integration apply` and `integration remove` share."""

from typing import ClassVar, override

from hsmctl.change.action import Action
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.integration.rules.steps import IntegrationChange


class IntegrationStep(Action[Service]):
    """A step that has the whole `IntegrationChange` among its inputs. Each can be repeated after an interruption."""

    is_repeatable = True
    logs_in: ClassVar[bool] = False
    """Whether it logs in as the service's crypto user, unless the change is a removal."""

    @override
    def uses(self, results: StepResults) -> Uses:
        """Name the password file and the token of a login.

        Certificate files are not needed, because their content is in the plan. Nor is a cluster's token, because a
        cluster is found by its id, whatever its token is called.
        """
        change = IntegrationChange.of(self.planned, results)
        if not self.logs_in or change.removes:
            return Uses()
        token = "" if change.integration.cluster_id else change.integration.token
        return Uses(files=(change.password_file,), tokens=(token,))
