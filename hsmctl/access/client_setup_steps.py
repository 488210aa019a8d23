"""The steps that configure a client host: configure tools, CA file, file modes.

A configure tool that gets addresses rewrites the whole list of servers. So the client certificate is set by a second
run after it (user guide, configure-sdk-5; AWS does not document the order).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.key_recognition import holds_key
from hsmctl.change.rules.operation import Found
from hsmctl.change.rules.plan import Action, Effect, Step
from hsmctl.change.rules.uses import Uses, absolute
from hsmctl.host.rules.client_check import ClientFinding, ClientState
from hsmctl.host.rules.probe import LOCAL

FIXED_BY_ADDRESSES = ("addresses", "configuration", "cluster")
"""The findings that writing the addresses fixes."""
_BY_TOOL = (*FIXED_BY_ADDRESSES, "retry mode")
"""The findings that only a configure tool fixes."""


@dataclass(frozen=True, slots=True)
class CertificatePaths:
    """A client certificate and its private key, as paths on the client host."""

    certificate: str
    key: str

    def on(self, host: str) -> CertificatePaths:
        """The absolute paths, because applications read them in any folder.

        Raises:
            UsageError: a path on another machine is relative, or has a blank.
        """
        paths = [absolute(each) if host == LOCAL else each for each in (self.certificate, self.key)]
        for path in paths:
            if path.split() != [path]:
                raise UsageError(f"{host}: {path}", "hsmctl cannot pass on a path with a blank", "choose another path")
            if not path.startswith("/"):
                raise UsageError(f"{host}: {path}", "the path is relative", "give the whole path on that host")
        return CertificatePaths(*paths)


def set_addresses(host: str, component: str, addresses: Sequence[str]) -> Step:
    """Write these addresses instead of all others."""
    return _run_configure(host, component, f"-a {' '.join(addresses)}")


def set_certificate(host: str, component: str, pair: CertificatePaths | None) -> tuple[Step, ...]:
    """Set the client certificate of a component, if one is given."""
    if pair is None:
        return ()
    options = f"--client-cert-hsm-tls-file {pair.certificate} --client-key-hsm-tls-file {pair.key}"
    return (_run_configure(host, component, options),)


def install_ca_step(state: ClientState, path: str, ca: str) -> Step:
    """Write the certificate of the customer CA, PEM, to a path on the host.

    Raises:
        Conflict: the file holds a key.
    """
    if holds_key(state.ca_files.get(path, "").encode()):
        hint = "move the key away, or name another CA file there: configure-cli --hsm-ca-cert FILE"
        raise Conflict(f"{state.host}: {path}", "it holds a private or secret key", hint)
    path = absolute(path) if state.host == LOCAL else path
    return _step(Action.INSTALL_CA, f"write the cluster's CA to {path}", host=state.host, path=path, pem=ca)


def client_uses(step: Step, _: Found) -> Uses:
    """The host of a step, and the files that it names on this machine; `ca` is a file of earlier versions."""
    inputs = step.inputs
    named = (value for option, value in pairwise(inputs.get("options", "").split()) if option.endswith("-file"))
    on_host = (inputs.get("path", ""), *named) if inputs["host"] == LOCAL else ()
    return Uses(files=(inputs.get("ca", ""), *on_host), clients=(inputs["host"],))


def check_result(host: str, addresses: Sequence[str], pair: CertificatePaths | None) -> Step:
    """Check the host afterwards, with the addresses and the certificate that it must have."""
    shown = pair.certificate if pair else ""
    says = f"check the configuration of {host}"
    return _step(Action.CHECK_CLIENT, says, Effect.WAIT, host=host, addresses=" ".join(addresses), certificate=shown)


def fix_steps(state: ClientState, findings: Sequence[ClientFinding], addresses: Sequence[str], ca: str) -> list[Step]:
    """The steps for the findings, each once. The availability check and the clock have no step."""
    paths = {component.name: component.path for component in state.components}
    by_hand = {component.name for component in state.components if not component.own_tool}
    files = {
        component.name: [each.ca_file for each in component.configuration.clusters if each.ca_file]
        for component in state.components
        if component.configuration
    }
    known: Mapping[str, Callable[[str], Sequence[Step]]] = {
        **dict.fromkeys(FIXED_BY_ADDRESSES, lambda name: [set_addresses(state.host, name, addresses)]),
        "CA": lambda name: [install_ca_step(state, path, ca) for path in files.get(name, ())],
        "retry mode": lambda name: [_run_configure(state.host, name, "--default-retry-mode standard")],
        "mode": lambda name: [_restrict_mode(state.host, paths[name])],
    }
    steps: list[Step] = []
    for finding in findings:
        if finding.fix and finding.what in known and not (finding.component in by_hand and finding.what in _BY_TOOL):
            steps += [step for step in known[finding.what](finding.component) if step not in steps]
    return steps


def _run_configure(host: str, component: str, options: str) -> Step:
    says = f"configure-{component} {options}"
    return _step(Action.CONFIGURE_CLIENT, says, host=host, component=component, options=options)


def _restrict_mode(host: str, path: str) -> Step:
    path = absolute(path) if host == LOCAL else path
    return _step(Action.CLOSE_FILE, f"allow only the owner to change {path}", host=host, path=path)


def _step(action: Action, says: str, effect: Effect = Effect.CHANGE, **inputs: str) -> Step:
    return Step(action=action, says=says, effect=effect, inputs=inputs)
