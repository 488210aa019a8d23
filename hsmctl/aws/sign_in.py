"""Gets AWS credentials as the AWS CLI does, and reloads them when they have expired or were renewed.

`session.py` installs `SignIn` as botocore's credential provider. botocore alone loads credentials once: it would prompt
for an MFA code in every command but never a second time in a long one, and it would not notice a renewed
~/.aws/credentials.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import RLock, local
from typing import Any

from botocore import __version__ as botocore_version
from botocore import exceptions as boto
from botocore.credentials import Credentials, ReadOnlyCredentials, RefreshableCredentials
from botocore.session import Session

from hsmctl.aws.denials import overriding_policy
from hsmctl.aws.errors import (
    DENIED,
    EXPIRED,
    EXPIRED_OR_SKEWED,
    FIX,
    UNKNOWN_KEY,
    aws_errors,
    convert_client_error,
    one_line,
)
from hsmctl.aws.mfa_codes import MFA_CODES
from hsmctl.aws.profile_chain import ProfileChain
from hsmctl.aws.role_cache import RoleCache
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Denied, HsmctlError, NoAwsCredentials, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import FanOut
from hsmctl.base.progress import waiting_on
from hsmctl.base.secret import Prompt, Secret
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.time_limit import LONG_SILENCE_SECONDS, deadline_for_answer, timed_out

_FROM_FILES = ("shared-credentials-file", "config-file")
"""botocore's names for the origins of credentials that are plain files, and cheap to read again."""
_CORRECT_PROFILE = "correct the profile in ~/.aws/config"
_UNTRANSLATED = (AttributeError, LookupError, OSError, RuntimeError, TypeError, ValueError)
"""What botocore raises for wrong files, programs and values of a profile."""


class SignIn(Credentials):
    """The credentials of all clients of one session. Nothing is loaded before the first request.

    `_chain` is the profile with those that its `source_profile` leads to. It says whether a role on the way needs an
    MFA code (`needs_mfa`), and has the hint for new credentials (`renewal`), such as `aws sso login`.
    """

    def __init__(self, new_session: Callable[[], Session], ask: Callable[[Prompt], Secret], roles: RoleCache) -> None:
        """Prepare the credentials.

        Args:
            new_session: Creates a botocore session, which reads AWS's files anew.
            ask: Prompts the operator for an MFA code.
        """
        super().__init__("", "")
        self._new_session = new_session
        self._ask = ask
        self._roles = roles
        self._lock = RLock()
        self._chain = ProfileChain({"default": {}})
        self._loaded: Credentials | None = None
        self._last_request = local()
        """The access key with which this thread signed its last request."""
        self._prompted_device = ""
        """The MFA device whose code was typed in the current attempt."""
        self._failure: tuple[float, HsmctlError] | None = None
        """When the last attempt failed, and why."""

    def load_credentials(self) -> Credentials:
        """Serve as the credential provider of a botocore session."""
        return self

    def get_frozen_credentials(self) -> ReadOnlyCredentials:
        """Return the credentials for one request.

        Raises an HsmctlError if there are none. Threads that waited for the same attempt get the same error.
        """
        began = time.monotonic()
        with self._lock:
            if self._failure and self._failure[0] > began:
                raise self._failure[1]
            self._prompted_device = ""
            try:
                credentials = self._load_or_refresh()
            except HsmctlError as error:
                self._loaded = None
                self._failure = (time.monotonic(), error)
                raise
            self._last_request.access_key = credentials.access_key
            return credentials

    def retry_if_renewed(self, response: tuple[Any, dict[str, Any]] | None, attempts: int, **_: object) -> int | None:
        """Handle botocore's event `needs-retry`: repeat a refused request if there are newer credentials.

        That is safe for changes too, because AWS has not accepted the request. A refusal of the credentials gets a hint
        under the key `FIX` of the response, for the later error message.

        Returns the seconds to wait before the retry, or None for no retry.

        Args:
            response: The HTTP response and its parsed content; None if no answer came.
        """
        if response is None:
            return None
        answer = response[1]
        code = answer.get("Error", {}).get("Code")
        may_have_expired = code in EXPIRED or code == EXPIRED_OR_SKEWED
        if not may_have_expired and code not in UNKNOWN_KEY:
            return None
        with self._lock:
            answer[FIX] = self._chain.refusal_hint(self.method)
            # A region that is not enabled also rejects the key; that must not rerun a credential_process.
            if attempts > 1 or not (may_have_expired or self.method in _FROM_FILES):
                return None
            refused_key = self._last_request.access_key
            self._loaded = None
            if self.get_frozen_credentials().access_key == refused_key:
                return None
        return 0

    def _load_or_refresh(self) -> ReadOnlyCredentials:
        """Return valid credentials, after loading or refreshing them if necessary.

        Without MFA, a refresh runs under a time limit. With MFA there is none, because a person types the code. All
        sessions of the process then take turns, as AWS accepts each code only once, and a failure is recorded so that
        nobody is asked again.
        """
        if self._loaded is None:
            with self._sign_in_errors():
                self._loaded = self._load()
        if not self._chain.needs_mfa:
            if isinstance(self._loaded, RefreshableCredentials) and self._loaded.refresh_needed():
                return self._run_with_timeout(self._loaded.get_frozen_credentials)
            with self._sign_in_errors():
                return self._loaded.get_frozen_credentials()
        with MFA_CODES.turn:
            try:
                return self._refresh_with_mfa(self._loaded)
            except HsmctlError as error:
                if self._prompted_device:
                    MFA_CODES.record_failure(self._prompted_device, error)
                raise

    def _run_with_timeout[T](self, get: Callable[[], T]) -> T:
        """Run `get` on another thread, and give up after a long silence.

        botocore would wait for ever for a credential_process, which may itself be waiting for a person.
        """

        def get_or_explain(_: str) -> T:
            with self._sign_in_errors():
                return get()

        what = "the AWS credentials"
        with waiting_on(what):
            attempt = FanOut([what], get_or_explain, SystemClock())
            for _, outcome in attempt.outcomes(deadline_for_answer(silence=LONG_SILENCE_SECONDS)):
                if isinstance(outcome, Failed):
                    raise outcome.error
                return outcome.value
            raise timed_out(what, silence=LONG_SILENCE_SECONDS, fix="run the profile's credential_process by hand")

    def _refresh_with_mfa(self, loaded: Credentials) -> ReadOnlyCredentials:
        """Return the credentials of a role with MFA. botocore cannot refresh them, so they are reloaded."""
        with self._sign_in_errors():
            try:
                return loaded.get_frozen_credentials()
            except boto.RefreshWithMFAUnsupportedError:
                self._loaded = self._load()
                return self._loaded.get_frozen_credentials()

    def _load(self) -> Credentials:
        session = self._new_session()
        self._chain = chain_of(session)
        roles = session.get_component("credential_provider").get_provider("assume-role")
        roles.cache = self._roles
        # Only the provider's constructor takes a prompter in public, and botocore calls that itself.
        if self._chain.needs_mfa and not hasattr(roles, "_prompter"):
            raise UsageError(
                "cannot ask for the MFA code",
                f"hsmctl does not support the MFA prompt of botocore {botocore_version}",
                "update hsmctl, or install an earlier botocore",
            )
        roles._prompter = self._mfa_code
        # With MFA the work stays on this thread, where the code is typed.
        credentials = (
            session.get_credentials() if self._chain.needs_mfa else self._run_with_timeout(session.get_credentials)
        )
        if credentials is None:
            raise boto.NoCredentialsError
        self.method = credentials.method
        return credentials

    def _mfa_code(self, question: str) -> str:
        """Prompt for an MFA code. `question` is botocore's own prompt, which names the device."""
        device = question.removeprefix("Enter MFA code for ").removesuffix(": ")
        code = MFA_CODES.code(device, self._ask)
        self._prompted_device = device
        return code

    @contextmanager
    def _sign_in_errors(self) -> Iterator[None]:
        """Translate the errors of getting credentials, with the command that helps this profile."""
        with aws_errors("AWS sign-in"):
            try:
                yield
            except boto.ClientError as error:
                raise self._refusal(error) from error
            except (boto.NoCredentialsError, boto.CredentialRetrievalError) as error:
                raise NoAwsCredentials("no AWS credentials", one_line(error), self._chain.renewal) from error
            except (boto.SSOError, boto.TokenRetrievalError, boto.LoginError) as error:
                raise Denied("not logged in to AWS", one_line(error), self._chain.renewal) from error
            except _UNTRANSLATED as error:
                raise Denied("no AWS credentials", *self._explain_load_error(error)) from error

    def _refusal(self, error: boto.ClientError) -> HsmctlError:
        """Return the error for a refusal by STS or IAM Identity Center."""
        code = error.response["Error"]["Code"]
        why = error.response["Error"].get("Message", code).rstrip(". ")
        if code == "ForbiddenException":
            hint = shell_line(t"check sso_account_id and sso_role_name of profile {self._chain.source}")
            return Denied("IAM Identity Center denied the role", why, hint)
        if code in DENIED and overriding_policy(why):
            return convert_client_error("sts:AssumeRole", error, self._chain.renewal)
        if code in DENIED and self._prompted_device:
            hint = "wait for the next code, as each works once; else check mfa_serial and the role's trust policy"
            return Denied("sts:AssumeRole denied", why, hint)
        if code in DENIED:
            hint = "check role_arn, external_id and mfa_serial of the profile against the role's trust policy"
            return Denied("sts:AssumeRole denied", why, hint)
        if code == "ValidationError":
            return UsageError("sts:AssumeRole refused", why, _CORRECT_PROFILE)
        return convert_client_error("sts:AssumeRole", error, self._chain.renewal)

    def _explain_load_error(self, error: Exception) -> tuple[str, str]:
        """Return why a profile's credentials cannot be loaded, and the fix."""
        match error:
            case OSError():
                return f"the profile names {error.filename}: {error.strerror}", _CORRECT_PROFILE
            case KeyError():
                return "the saved login is damaged", self._chain.renewal
            case RuntimeError():
                return str(error), self._chain.renewal
            case ValueError() if "quotation" in str(error):
                return f"the profile's credential_process is not a command: {error}", _CORRECT_PROFILE
            case _:
                return "the profile's credential_process did not print the JSON that AWS documents", self._chain.renewal


def chain_of(session: Session) -> ProfileChain:
    """Return the chain of profiles with which a session signs in."""
    return ProfileChain.from_profile(
        session.get_config_variable("profile") or "default", session.full_config["profiles"]
    )
