"""Translates boto3's exceptions into hsmctl's errors, with a hint for each AWS error code.

Every AWS call runs inside `with aws_errors(iam_action)`. The class of the resulting error decides the exit code,
and whether trying again may help. botocore is imported only when a request is made.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from traceback import walk_tb
from typing import TYPE_CHECKING

from hsmctl.aws.connection_errors import proxy_error
from hsmctl.aws.denials import denial_hint, named_action, overriding_policy
from hsmctl.aws.foreign_answers import not_from_aws
from hsmctl.base.aws_profiles import invalid_aws_file
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, LiteralAwsCommand, ShellCommand, join_text
from hsmctl.base.errors import Conflict, Denied, HsmctlError, NoAwsLocation, Unreachable, UsageError
from hsmctl.base.extras import package_install_command
from hsmctl.base.progress import waiting_on

if TYPE_CHECKING:
    from botocore.exceptions import ClientError

NOT_ENABLED = "the region is not enabled for this account"
UNKNOWN_CREDENTIALS = "AWS does not recognize these credentials"

DENIED = frozenset(
    {
        "AccessDenied",
        "AccessDeniedException",
        "AuthorizationError",
        "CloudHsmAccessDeniedException",
        "UnauthorizedOperation",
    }
)
EXPIRED = frozenset({"ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired"})
EXPIRED_OR_SKEWED = "RequestExpired"
"""The code for a request with a wrong time. EC2 also uses it for expired credentials."""
_MOST_SKEW = timedelta(minutes=5)
_SKEWED = frozenset({"RequestInTheFuture", "RequestTimeTooSkewed"})
_SKEWED_TEXTS = ("Signature expired", "Signature not yet current")
UNKNOWN_KEY = frozenset(
    {
        "AuthFailure",
        "IncompleteSignature",
        "InvalidAccessKeyId",
        "InvalidClientTokenId",
        "InvalidSignatureException",
        "InvalidToken",
        "MissingAuthenticationToken",
        "MissingAuthenticationTokenException",
        "SignatureDoesNotMatch",
        "UnrecognizedClientException",
    }
)
_REFUSED = frozenset(
    {
        "CloudHsmInvalidRequestException",
        "CloudHsmResourceLimitExceededException",
        "CloudHsmResourceNotFoundException",
        "CloudHsmTagException",
        "ValidationException",
    }
)
"""The error codes with which a service refuses the request itself, so that a retry would not help."""
_SERVICE_ERROR = "CloudHsmServiceException"
"""A change that gets it was rejected. A read that gets it has no answer, like any other that fails."""
_CLOUDHSM_READS = ("cloudhsm:Describe", "cloudhsm:List", "cloudhsm:Get")
_KMS_HINTS = {
    f"{code}Exception": hint
    for hint, codes in {
        Command(
            "kms store preflight", cluster=SAME_CLUSTER
        ): "CloudHsmClusterInUse CloudHsmClusterInvalidConfiguration "
        "CloudHsmClusterNotActive CloudHsmClusterNotFound IncorrectTrustAnchor",
        "use a cluster that was restored from a backup of the key store's cluster": "CloudHsmClusterNotRelated",
        Command(
            "kms store list", cluster=None
        ): "CustomKeyStoreInvalidState CustomKeyStoreNameInUse CustomKeyStoreNotFound",
        Command(
            "kms key list", cluster=None
        ): "AlreadyExists CustomKeyStoreHasCMKs Disabled InvalidArn KMSInvalidState NotFound",
        "import the key that this KMS key had before, or create a new KMS key": "IncorrectKeyMaterial",
        "import the key again": "ExpiredImportToken InvalidCiphertext InvalidImportToken",
        "check the quotas of KMS in Service Quotas": "LimitExceeded",
        "correct the key policy; it or IAM must allow you kms:PutKeyPolicy on the new key": "MalformedPolicyDocument",
        "correct the value": "InvalidAliasName Tag UnsupportedOperation Validation",
    }.items()
    for code in codes.split()
}
"""The operator's next step for each error code with which KMS refuses a request."""
_KMS_MAY_LAG = frozenset({"NotFoundException", "KMSInvalidStateException"})
_S3_TRANSIENT = frozenset(
    {"BadDigest", "IncompleteBody", "KMS.ThrottlingException", "OperationAborted", "RequestTimeout", "SlowDown"}
)
"""The error codes of S3 that mean a temporary failure, whatever their HTTP status."""
_PROFILE_HINT = "correct the profile in ~/.aws/config"
_REGION_HINT = "enable the region in the AWS console (Account, AWS Regions), or leave it out"
_CREDENTIALS_HINT = (
    "check the context's access key; for a profile: " + ShellCommand(t"aws sso login") + ", or aws configure"
)
FIX = "hsmctl:fix"
"""The key under which `sign_in.py` adds a hint to AWS's error response: how to replace the refused credentials."""
_TRANSIENT = ("Throttl", "TooManyRequests", "LimitExceeded", "Timeout", "Internal", "Unavailable", "Busy", "Concurrent")
"""Substrings of the error codes that mean a temporary failure although their HTTP status is below 500."""


class RegionNotEnabled(Denied):
    """The account has not enabled the region."""


class UnknownCredentials(Denied):
    """AWS does not know the credentials. A region that is not enabled can answer the same way."""


class IamDenial(Denied):
    """AWS accepts the credentials, but no policy allows the action."""


class CloudHsmRefusal(Conflict):
    """The CloudHSM service refused a request, for example because of the cluster's state."""


class KmsStateRefusal(Conflict):
    """KMS does not find a key, or finds it in another state. Soon after a change this can be out of date."""


@contextmanager
def aws_errors(action: str) -> Iterator[None]:
    """Convert boto3's exceptions in the `with` block to hsmctl's errors, and record the wait as progress.

    Raises Denied if IAM or AWS refused the credentials, and Conflict if the service refused the request. Raises
    Unreachable if the service failed, throttled the request or could not be reached; the message counts the tries.
    Raises UsageError if a profile, region or value is wrong, or the lab does not emulate the action.

    Args:
        action: The request as IAM names it, such as `cloudhsm:DescribeClusters`.
    """
    from botocore import exceptions as boto
    from botocore.parsers import ResponseParserError

    try:
        with waiting_on(action):
            yield
    except boto.ClientError as error:
        raise convert_client_error(action, error, str(error.response.get(FIX, _CREDENTIALS_HINT))) from error
    except boto.PartialCredentialsError as error:
        raise Denied("no AWS credentials", one_line(error), "add what is missing") from error
    except boto.ConfigParseError as error:
        raise invalid_aws_file(error.kwargs["path"], dict(error.kwargs)["error"]) from error
    except boto.ProfileNotFound as error:
        raise UsageError("AWS configuration", one_line(error), LiteralAwsCommand(t"configure list-profiles")) from error
    except (boto.InvalidConfigError, boto.UnknownCredentialError) as error:
        raise UsageError("AWS configuration", one_line(error), _PROFILE_HINT) from error
    except boto.MissingDependencyException as error:
        raise _missing_crt() from error
    except boto.InvalidRegionError as error:
        raise UsageError("no AWS region", one_line(error), "write the region like eu-central-1") from error
    except boto.NoRegionError as error:
        raise NoAwsLocation(
            "no AWS region", one_line(error), "set --region, AWS_REGION or the context's region"
        ) from error
    except boto.ParamValidationError as error:
        raise UsageError(action, one_line(error), "correct the value") from error
    except boto.ProxyConnectionError as error:
        raise proxy_error(action, error) from error
    except boto.BotoCoreError as error:
        is_lost = isinstance(error, boto.ConnectionError | boto.HTTPClientError | boto.IncompleteReadError)
        hint = "check the network and the endpoint, then try again"
        raise Unreachable(action, one_line(error), hint).as_outage(when=is_lost) from error
    except ResponseParserError:
        raise not_from_aws(action) from None
    except _UNTRANSLATED as error:
        modules = {frame.f_globals.get("__name__") for frame, _ in walk_tb(error.__traceback__)}
        if "botocore.parsers" in modules:
            raise not_from_aws(action) from None
        if "botocore.endpoint" in modules and str(error).startswith("Invalid endpoint"):
            raise UsageError("AWS configuration", str(error), "correct endpoint_url, or AWS_ENDPOINT_URL") from error
        raise


_UNTRANSLATED = (AttributeError, LookupError, OSError, RuntimeError, TypeError, ValueError)
"""What botocore raises for wrong values of a profile, and for answers that it cannot parse."""


def _missing_crt() -> UsageError:
    """Explain how to install the CRT; botocore's advice, pip install, does not reach pipx or uv."""
    import botocore

    command = package_install_command(f"botocore[crt]=={botocore.__version__}")
    why = "this sign-in needs the package awscrt, as every profile of aws login does"
    return UsageError(
        "AWS configuration", why, ShellCommand(command) + ", or see credential_process in: hsmctl help configuration"
    )


def step_after(error: HsmctlError, if_not_allowed: str) -> str:
    """Return the step that can end an error; `if_not_allowed` is the one if IAM lacks the called action."""
    if isinstance(error, IamDenial) and named_action(error.why) in error.what:
        return denial_hint(error.why, if_not_allowed)
    return error.hint


def _iam_hint(action: str, why: str) -> str:
    """Advise allowing the action that AWS names, which can be one that the service calls for hsmctl."""
    from hsmctl.aws.iam_policy import roles_allowing  # slow to import

    if named_action(why).lower() not in action.lower():
        return f"allow {named_action(why)} in IAM, which {action} needs here, or ask the account's administrator to"
    roles = [role.value for role in roles_allowing(action)] or [Blank("POLICY")]
    policies = join_text(" or ", (Command("iam policy", role, cluster=None) for role in roles))
    return f"allow {action} in IAM, or ask the account's administrator to; for the whole policy: " + policies


def convert_client_error(action: str, error: ClientError, renewal: str) -> HsmctlError:
    """Return hsmctl's error for an AWS error response. `renewal` is the hint on how to get new credentials."""
    code = error.response["Error"]["Code"]
    why = error.response["Error"].get("Message", "").rstrip(".")
    metadata = error.response["ResponseMetadata"]
    if code in DENIED and (policy := overriding_policy(why)):
        return IamDenial(f"{action} denied by a {policy}", why, denial_hint(f"{action}: {why}", ""))
    if code in DENIED:
        return IamDenial(f"{action} denied", why, _iam_hint(action, why))
    may_be_clock = code in (EXPIRED_OR_SKEWED, "AuthFailure")
    if code in _SKEWED or (may_be_clock and _clock_differs(error)) or why.startswith(_SKEWED_TEXTS):
        return Denied("the clock of this machine is wrong", why, "set the clock, then try again: timedatectl status")
    if code == EXPIRED_OR_SKEWED:
        hint = renewal + "; if that does not help, check the clock: timedatectl status"
        return Denied("AWS session expired, or the clock of this machine is wrong", why, hint)
    if code in EXPIRED:
        return Denied("AWS session expired", why, renewal)
    if code == "OptInRequired":
        return RegionNotEnabled(NOT_ENABLED, why, _REGION_HINT)
    if code in UNKNOWN_KEY:
        return UnknownCredentials(UNKNOWN_CREDENTIALS, why, renewal)
    service = action.partition(":")[0]
    if service == "kms" and code in _KMS_HINTS:
        kind = KmsStateRefusal if code in _KMS_MAY_LAG else Conflict
        return kind(f"{action} refused", ": ".join(filter(None, (code, why))), _KMS_HINTS[code])
    status = metadata["HTTPStatusCode"]
    if code in _REFUSED or (code == _SERVICE_ERROR and status < 500 and not action.startswith(_CLOUDHSM_READS)):
        return (CloudHsmRefusal if service == "cloudhsm" else Conflict)(
            f"{action} refused", why or code, Command("cluster list", cluster=None)
        )
    if service == "s3" and status < 500 and status != 429 and code not in _S3_TRANSIENT:
        s3_kind = Denied if status == 403 else Conflict
        return s3_kind(f"{action} refused", ": ".join(filter(None, (code, why))), _s3_hint(code))
    if status == 501:
        return UsageError(action, why or code, "do this on AWS")
    retries = metadata.get("RetryAttempts", 0)
    tries = f"{retries + 1} tries" if retries else "1 try"
    hint = "try again in a minute; if it lasts, ask AWS Support"
    if not _is_transient(code, status):
        hint = f"AWS refuses this request as it is; look up {code} in the API reference of {action}"
    may_pass = _is_transient(code, status) or code == _SERVICE_ERROR
    return Unreachable(f"{action} failed", f"{code} after {tries}: {why}", hint).as_outage(when=may_pass)


def is_refused_as_sent(error: HsmctlError) -> bool:
    """Return whether CloudHSM found the request itself invalid.

    That excludes a missing permission, a quota and a temporary failure. An error code that hsmctl does not know arrives
    as Unreachable, and counts unless it looks temporary.

    Args:
        error: An error from `aws_errors`; its cause is botocore's exception with AWS's response.
    """
    answer = getattr(error.__cause__, "response", None) or {}
    code = answer.get("Error", {}).get("Code", "")
    if any(word in f"{code} {error.why}".lower() for word in ("limit", "quota")):
        return False
    if isinstance(error, Unreachable) and code:
        return not _is_transient(code, answer["ResponseMetadata"]["HTTPStatusCode"])
    return isinstance(error, CloudHsmRefusal)


def is_service_error(error: HsmctlError) -> bool:
    """Return whether CloudHSM has rejected a change without calling it invalid, so that the cause may pass."""
    answer = getattr(error.__cause__, "response", None) or {}
    return is_refused_as_sent(error) and answer.get("Error", {}).get("Code") == _SERVICE_ERROR


def http_status(error: HsmctlError) -> int | None:
    """Return the status of the answer behind an error from `aws_errors`; None if AWS has not answered."""
    answer = getattr(error.__cause__, "response", None) or {}
    status: int | None = answer.get("ResponseMetadata", {}).get("HTTPStatusCode")
    return status


def _clock_differs(error: ClientError) -> bool:
    """Return whether the Date header of a response differs too much from this machine's clock."""
    from email.utils import parsedate_to_datetime  # slow to import

    headers = error.response["ResponseMetadata"].get("HTTPHeaders", {})
    try:
        answered_at = parsedate_to_datetime(headers.get("date", ""))
    except ValueError:
        return False
    return abs(datetime.now(UTC) - answered_at.replace(tzinfo=UTC)) > _MOST_SKEW


def _is_transient(code: str, status: int) -> bool:
    """Return whether the same request can succeed later."""
    if status >= 500 or status in (408, 409, 429) or code in _S3_TRANSIENT:
        return True
    is_quota = code.endswith("LimitExceeded") and code != "RequestLimitExceeded"
    return not is_quota and any(part in code for part in _TRANSIENT)


def _s3_hint(code: str) -> str:
    if code.startswith("KMS."):
        return "check that the bucket's KMS key exists and is enabled"
    if code.endswith("Redirect") or code == "AuthorizationHeaderMalformed":
        return "check the bucket's name and region"
    return "check the settings of the bucket and its account: hsmctl help team"


def one_line(error: Exception) -> str:
    """Return an error's text on one line, without its full stop."""
    return " ".join(str(error).split()).rstrip(".")
