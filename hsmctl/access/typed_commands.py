"""Translates the steps of a plan into the cloudhsm-cli commands that an operator would type.

On some client hosts hsmctl cannot drive the interactive mode of cloudhsm-cli. A plan that needs it is then refused, and
shows these commands so that the operator can make the change by hand.
"""

from collections.abc import Iterable, Mapping

from hsmctl.access.actions import AccessAction
from hsmctl.access.user_inputs import QuorumValueInputs, TokenDeletionInputs
from hsmctl.change.rules.plan import Step
from hsmctl.host.rules.quorum import OFF

_USER = "--username {name} --role {role}"
_TEMPLATES: Mapping[str, tuple[str, ...]] = {
    AccessAction.CREATE_USER: (f"user create {_USER}",),
    AccessAction.DELETE_USER: (f"user delete {_USER}",),
    AccessAction.CHANGE_PASSWORD: (f"user change-password {_USER}",),
    AccessAction.ENROL_MFA: (f"user change-mfa token-sign {_USER} --token FILE",),
    AccessAction.REMOVE_MFA: (f"user change-mfa token-sign {_USER} --deregister",),
    AccessAction.REGISTER_APPROVER: (
        "quorum token-sign generate --service registration --token FILE",
        "user change-quorum token-sign register --public-key FILE --signed-token FILE",
    ),
    AccessAction.REGISTER_ANCHOR: ("cluster mtls register-trust-anchor --path FILE",),
    AccessAction.DEREGISTER_ANCHOR: ("cluster mtls deregister-trust-anchor --certificate-reference {reference}",),
    AccessAction.SET_ENFORCEMENT: ("cluster mtls set-enforcement --level {level}",),
}
"""The commands for each kind of step; the placeholders are filled from the step's inputs."""


def typed_commands(steps: Iterable[Step]) -> list[str]:
    """Return the commands that perform these steps, to be typed after the login.

    Steps without a command are skipped.
    """
    lines = []
    for step in steps:
        if step.action == AccessAction.DELETE_TOKENS:
            scope = "all" if TokenDeletionInputs.of(step.inputs).everybody else "user"
            lines.append(f"quorum token-sign delete --scope {scope}")
        if step.action == AccessAction.SET_QUORUM:
            quorum = QuorumValueInputs.of(step.inputs)
            value = max(quorum.value, OFF)
            lines.append(f"quorum token-sign set-quorum-value --service {quorum.service} --value {value}")
        lines += [template.format_map(step.inputs) for template in _TEMPLATES.get(step.action, ())]
    return lines
