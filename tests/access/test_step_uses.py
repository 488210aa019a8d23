"""Tests that steps on client hosts name what they use, and that their files replace no key."""

from pathlib import Path

import pytest
from support import world

from hsmctl.access.actions import AccessAction
from hsmctl.access.client_steps import (
    CertificatePaths,
    certificate_steps,
    client_uses,
    install_ca_step,
)
from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.secret import Secret
from hsmctl.change.rules.new_settings import SAVE_SETTINGS
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.change_preconditions import admin_uses
from hsmctl.cluster.io.ca_signing import create_ca
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.key_place import normalize_key_place

_TEXT_INPUTS = "name key reference user shared everybody component options path addresses certificate"
_REQUIRED_INPUTS = {
    **dict.fromkeys(_TEXT_INPUTS.split(), "any"),
    "cluster": world.CLUSTER,
    "role": "admin",
    "service": "user",
    "value": "2",
    "level": "none",
}


def test_an_admin_uses_keys_bundle_and_host() -> None:
    access = AdminAccess(cluster_id=world.CLUSTER, host="web", admin_key="pkcs11:token=vault;object=a", bundle="/b")
    step = Step(
        action=AccessAction.ENROL_MFA, says="enrol", inputs={**access.stored(), "key": normalize_key_place("anna.pem")}
    )
    assert admin_uses(step, {}) == Uses(files=(f"{Path.cwd()}/anna.pem", "/b"), clients=("web",), tokens=("vault",))


def test_a_pin_in_a_uri_does_not_reach_a_plan() -> None:
    with pytest.raises(UsageError, match="contains a PIN"):
        normalize_key_place("pkcs11:token=vault;object=a?pin-value=1234")


@pytest.mark.parametrize("noun", ["user", "quorum", "mtls", "client", "sync"])
def test_every_step_on_a_client_host_names_it(noun: str, tmp_path: Path) -> None:
    playbook = playbook_of(world.World().hsmctl(folder=tmp_path), noun)
    assert playbook.actions
    access = AdminAccess(cluster_id=world.CLUSTER, host="web")
    for action in playbook.actions:
        if action in (AccessAction.ADMIT_HOST, AccessAction.REVOKE_HOST, SAVE_SETTINGS):  # these use no host
            continue
        step = Step(action=action, says="", inputs={**_REQUIRED_INPUTS, **access.stored()})
        assert playbook.action(step).uses({}).clients == ("web",), action


def test_client_certificates_have_absolute_paths() -> None:
    typed = CertificatePaths("a.crt", "/a.key")
    (step,) = certificate_steps("local", "cli", typed.absolute_on_host("local"))
    assert [*filter(None, client_uses(step, {}).files)] == [f"{Path.cwd()}/a.crt", "/a.key"]
    with pytest.raises(UsageError, match="relative"):
        typed.absolute_on_host("web")


def test_the_ca_does_not_replace_a_key_on_the_host() -> None:
    both = b"".join(create_ca("both", Secret("a passphrase"), world.NOW, rsa_key=False)).decode()
    state = ClientState(host="web", components=(), ca_files={"/ca.pem": both}, time=world.NOW)
    with pytest.raises(Conflict, match="holds a private"):
        install_ca_step(state, "/ca.pem", "a certificate")
