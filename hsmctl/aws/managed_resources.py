"""Makes EC2 list the interfaces and instances that services such as EKS Auto Mode manage, which it hides otherwise."""

from collections.abc import Callable

_PARAMETER = "IncludeManagedResources"


def with_managed_resources[T](describe: Callable[..., T], /, **request: object) -> T:
    """Call a boto3 operation with the parameter, and again without it in a partition that does not know it."""
    from botocore.exceptions import ClientError

    try:
        return describe(**request, **{_PARAMETER: True})
    except ClientError as error:
        if error.response.get("Error", {}).get("Code") != "UnknownParameter" and _PARAMETER not in str(error):
            raise
    return describe(**request)
