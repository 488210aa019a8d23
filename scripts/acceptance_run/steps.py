"""The order of the steps, what each needs, and what stands in for hsmctl if one fails."""

from collections.abc import Callable
from dataclasses import dataclass

from acceptance_run import answer_steps, change_steps, check_steps, creation_steps, key_steps, plain_aws, plain_host
from acceptance_run.trial import Trial

type Work = Callable[[Trial], None]
"""It may be called again after a failure, so it reads what is there before it creates anything."""


@dataclass(frozen=True, slots=True)
class Step:
    """A step runs if each step that it needs has passed, or its fallback has."""

    name: str
    work: Work
    needs: tuple[str, ...] = ()
    fallback: Work | None = None
    """Reaches the step's goal without hsmctl, if the step does not pass."""
    fallback_needs: tuple[str, ...] = ()


STEPS = (
    Step("packages", creation_steps.install_packages),
    Step("first-hsm", creation_steps.create_first_hsm, (), plain_aws.create_first_hsm),
    Step("verify", creation_steps.verify_hardware, ("first-hsm",)),
    Step("initialize", creation_steps.initialize, ("first-hsm",), plain_aws.initialize, ("first-hsm",)),
    Step("host", plain_host.set_up_host, ("initialize",)),
    Step("activate", plain_host.activate, ("initialize",)),
    Step("user", plain_host.create_user, ("activate",)),
    Step("ready", creation_steps.ensure_two_hsms, ("activate",)),
    Step("metrics", answer_steps.wait_for_metrics, ("first-hsm",)),
    Step("cli-answers", answer_steps.read_cli_answers, ("activate",)),
    Step("new-key", answer_steps.create_key_as_application, ("ready",)),
    Step("sign", key_steps.sign, ("ready",)),
    Step("encrypt", key_steps.encrypt, ("ready",)),
    Step("ml-dsa", key_steps.try_ml_dsa, ("ready",)),
    Step("key-counts", answer_steps.count_keys, ("metrics", "ready")),
    Step("sync-check", check_steps.check_sync, ("ready",)),
    Step("network", check_steps.check_network, ("ready",)),
    Step("status", check_steps.check_status, ("ready",)),
    Step("wrong-password", answer_steps.refuse_login, ("ready",)),
    Step("metric-period", answer_steps.time_metrics, ("metrics",)),
    Step("audit-log", answer_steps.read_audit_logs, ("first-hsm",)),
    Step("cloudtrail", answer_steps.read_cloudtrail, ("first-hsm",)),
    Step("retry-mode", check_steps.set_retry_mode, ("activate",)),
    Step("doctor", check_steps.run_doctor),
    Step("manifest", change_steps.sign_manifest, ("ready",)),
    Step("replace", change_steps.replace_hsm, ("ready",), change_steps.replace_hsm_plainly, ("ready",)),
    Step("new-hsm", change_steps.read_new_hsm, ("metrics", "replace")),
    Step("park", change_steps.park, ("ready",), change_steps.park_plainly, ("first-hsm",)),
    Step("bring-back", change_steps.bring_back, ("ready", "park"), change_steps.bring_back_plainly, ("park",)),
    Step("sign-again", change_steps.sign_again, ("sign", "bring-back")),
    Step("empty-restore", change_steps.restore_without_hsm, ("first-hsm",)),
    Step("restore-test", change_steps.test_restore, ("ready", "empty-restore")),
)
