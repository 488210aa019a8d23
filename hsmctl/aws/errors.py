"""Translates boto3's errors into hsmctl's, with a hint for each AWS error code.

botocore is imported only when a request is made.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from traceback import walk_tb
from typing import TYPE_CHECKING

from hsmctl.aws.foreign_answers import not_from_aws
from hsmctl.base.aws_profiles import invalid_aws_file
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable, UsageError

if TYPE_CHECKING:
    from botocore.exceptions import ClientError

NOT_ENABLED = "the region is not enabled for this account"
UNKNOWN_CREDENTIALS = "AWS does not recognize these credentials"
"""A region that is not enabled says this too, although other regions accept the credentials."""

_DENIED = frozenset({"AccessDenied", "AccessDeniedException", "CloudHsmAccessDeniedException", "UnauthorizedOperation"})
_EXPIRED = frozenset({"ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired"})
_SKEWED = frozenset({"RequestExpired", "RequestInTheFuture", "RequestTimeTooSkewed"})
_SKEWED_TEXTS = ("Signature expired", "Signature not yet current")
_FOREIGN = frozenset(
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
_KMS_HINTS = {
    f"{code}Exception": hint
    for hint, codes in {
        "hsmctl kms store preflight": "CloudHsmClusterInUse CloudHsmClusterInvalidConfiguration "
        "CloudHsmClusterNotActive CloudHsmClusterNotFound IncorrectTrustAnchor",
        "use a cluster that was restored from a backup of the key store's cluster": "CloudHsmClusterNotRelated",
        "hsmctl kms store list": "CustomKeyStoreInvalidState CustomKeyStoreNameInUse CustomKeyStoreNotFound",
        "hsmctl kms key list": "AlreadyExists CustomKeyStoreHasCMKs Disabled InvalidArn KMSInvalidState NotFound",
        "import the key that this KMS key had before, or create a new KMS key": "IncorrectKeyMaterial",
        "import the key again": "ExpiredImportToken InvalidCiphertext InvalidImportToken",
        "check the quotas of KMS in Service Quotas": "LimitExceeded",
        "correct the key policy; it or IAM must allow you kms:PutKeyPolicy on the new key": "MalformedPolicyDocument",
        "correct the value": "InvalidAliasName Tag UnsupportedOperation Validation",
    }.items()
    for code in codes.split()
}
"""The next step after each refusal of KMS."""
_KMS_MAY_LAG = frozenset({"NotFoundException", "KMSInvalidStateException"})
_S3_TRANSIENT = frozenset(
    {"BadDigest", "IncompleteBody", "KMS.ThrottlingException", "OperationAborted", "RequestTimeout", "SlowDown"}
)
"""Codes of S3 that are no refusal, whatever their HTTP status."""
_PROFILE = "correct the profile in ~/.aws/config"
_REGIONS = "enable the region in the AWS console (Account, AWS Regions), or leave it out"
_CREDENTIALS = "check the profile, or log in again: aws sso login"


class CloudHsmRefusal(Conflict):
    """The CloudHSM service refused a request, for example because of the cluster's state."""


class KmsStateRefusal(Conflict):
    """KMS does not find a key, or finds it in another state. Soon after a change this can be out of date."""


@contextmanager
def translated(action: str) -> Iterator[None]:
    """Translate the errors that boto3 raises during `action`, which is written as in IAM.

    Raises:
        Denied: IAM or AWS refused the credentials.
        Conflict: the service refused the request.
        Unreachable: the service failed, throttled the request or could not be reached; the message counts the tries.
        UsageError: a profile, region or value is wrong, or the lab does not emulate the action.
    """
    from botocore import exceptions as boto
    from botocore.parsers import ResponseParserError

    try:
        yield
    except boto.ClientError as error:
        raise _refusal(action, error) from error
    except (boto.NoCredentialsError, boto.PartialCredentialsError, boto.CredentialRetrievalError) as error:
        raise Denied("no AWS credentials", _why(error), _CREDENTIALS) from error
    except (boto.SSOError, boto.TokenRetrievalError, boto.LoginError) as error:
        raise Denied("not logged in to AWS", _why(error), "aws sso login --profile NAME, or aws login") from error
    except boto.ConfigParseError as error:
        raise invalid_aws_file(error.kwargs["path"], dict(error.kwargs)["error"]) from error
    except boto.ProfileNotFound as error:
        raise UsageError("AWS configuration", _why(error), "aws configure list-profiles") from error
    except (boto.InvalidConfigError, boto.UnknownCredentialError, boto.RefreshWithMFAUnsupportedError) as error:
        raise UsageError("AWS configuration", _why(error), _PROFILE) from error
    except boto.MissingDependencyException as error:
        raise UsageError("AWS configuration", _why(error), "install the dependency, or use another profile") from error
    except (boto.NoRegionError, boto.InvalidRegionError) as error:
        raise UsageError("no AWS region", _why(error), "set --region, AWS_REGION or the context's region") from error
    except boto.ParamValidationError as error:
        raise UsageError(action, _why(error), "correct the value") from error
    except boto.BotoCoreError as error:
        raise Unreachable(action, _why(error), "check the network and the endpoint, then try again") from error
    except ResponseParserError:
        raise not_from_aws(action) from None
    except _UNTRANSLATED as error:
        modules = {frame.f_globals.get("__name__") for frame, _ in walk_tb(error.__traceback__)}
        if "botocore.parsers" in modules:
            raise not_from_aws(action) from None
        if "botocore.credentials" in modules:
            raise Denied("no AWS credentials", *_credential_problem(error)) from error
        if "botocore.endpoint" in modules and str(error).startswith("Invalid endpoint"):
            raise UsageError("AWS configuration", str(error), "correct endpoint_url, or AWS_ENDPOINT_URL") from error
        raise


_UNTRANSLATED = (AttributeError, EOFError, LookupError, OSError, RuntimeError, TypeError, ValueError)
"""What botocore raises for wrong files, programs and values of a profile, and for answers that it cannot parse."""


def _credential_problem(error: Exception) -> tuple[str, str]:
    """Why the credentials of a profile cannot be loaded, and what to do."""
    match error:
        case OSError():
            return f"the profile names {error.filename}: {error.strerror}", _PROFILE
        case EOFError():
            return "the profile needs an MFA code, and there is no terminal", "run the command in a terminal"
        case KeyError():
            return "the saved login is damaged", "aws sso login --profile NAME, or aws login"
        case RuntimeError():
            return str(error), _CREDENTIALS
        case ValueError() if "quotation" in str(error):
            return f"the profile's credential_process is not a command: {error}", _PROFILE
        case _:
            return "the profile's credential_process did not print the JSON that AWS documents", _PROFILE


def _refusal(action: str, error: ClientError) -> HsmctlError:
    """Translate an AWS error code."""
    code = error.response["Error"]["Code"]
    why = error.response["Error"].get("Message", "").rstrip(".")
    metadata = error.response["ResponseMetadata"]
    if code in _DENIED:
        return Denied(f"{action} denied", why, f"allow {action} in IAM; hsmctl iam policy ROLE prints a policy")
    if code in _SKEWED or why.startswith(_SKEWED_TEXTS):
        return Denied("the clock of this machine is wrong", why, "set the clock, then try again: timedatectl status")
    if code in _EXPIRED:
        return Denied("AWS session expired", why, _CREDENTIALS)
    if code == "OptInRequired":
        return Denied(NOT_ENABLED, why, _REGIONS)
    if code in _FOREIGN:
        return Denied(UNKNOWN_CREDENTIALS, why, _CREDENTIALS)
    service = action.partition(":")[0]
    if service == "kms" and code in _KMS_HINTS:
        kind = KmsStateRefusal if code in _KMS_MAY_LAG else Conflict
        return kind(f"{action} refused", ": ".join(filter(None, (code, why))), _KMS_HINTS[code])
    if code in _REFUSED:
        return (CloudHsmRefusal if service == "cloudhsm" else Conflict)(
            f"{action} refused", why or code, "hsmctl cluster list"
        )
    status = metadata["HTTPStatusCode"]
    if service == "s3" and status < 500 and status != 429 and code not in _S3_TRANSIENT:
        refusal = Denied if status == 403 else Conflict
        return refusal(f"{action} refused", ": ".join(filter(None, (code, why))), _s3_hint(code))
    if status == 501:
        return UsageError(action, why or code, "do this on AWS")
    retries = metadata.get("RetryAttempts", 0)
    tries = f"{retries + 1} tries" if retries else "1 try"
    return Unreachable(f"{action} failed", f"{code} after {tries}: {why}", "try again in a minute")


def _s3_hint(code: str) -> str:
    if code.startswith("KMS."):
        return "check that the bucket's KMS key exists and is enabled"
    if code.endswith("Redirect") or code == "AuthorizationHeaderMalformed":
        return "check the bucket's name and region"
    return "check the settings of the bucket and its account: hsmctl help team"


def _why(error: Exception) -> str:
    """An error's text on one line, without its full stop."""
    return " ".join(str(error).split()).rstrip(".")
