"""The lab's injectable fault `interfaces-many`: EC2 behaves as in an account with very many network interfaces.

There, DescribeNetworkInterfaces refuses an unpaginated request unless it has a filter that EC2 has an index for.
`ManyInterfaces` wraps the lab's normal handler of that operation.
"""

from dataclasses import replace
from urllib.parse import urlencode

from hsmctl.lab.aws.ec2_protocol import Ec2Model, parse_form, parse_request
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.faults.fault import ActiveFaults

_INDEXED_FILTERS = frozenset(
    {
        "attachment.instance-id",
        "group-id",
        "mac-address",
        "private-dns-name",
        "private-ip-address",
        "subnet-id",
        "vpc-id",
    }
)
"""The filters with which a request needs no pagination (EC2 API reference, DescribeNetworkInterfaces)."""


class ManyInterfaces:
    """Passes requests on to `describe`, unless the fault `interfaces-many` is active."""

    def __init__(self, describe: Gap, active: ActiveFaults) -> None:
        """Wrap `describe`, the handler of DescribeNetworkInterfaces. `active` has the faults that are injected now."""
        self._describe = describe
        self._active = active
        self._model = Ec2Model()

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Answer a request. Under the fault, one without an indexed filter gets an empty first page.

        Raises AwsError if such a request has no page size. AWS's error code is UNCONFIRMED.
        """
        form = dict(parse_form(call.body))
        is_indexed = not _INDEXED_FILTERS.isdisjoint(parse_request(form).filters)
        if is_indexed or not self._active.of("interfaces-many"):
            return self._describe(call)
        if "MaxResults" not in form:
            raise AwsError("OperationNotPermitted", "The account has too many network interfaces. Use pagination.")
        if form.pop("NextToken", None) is None:
            return self._model.answer("DescribeNetworkInterfaces", {"NetworkInterfaces": [], "NextToken": "second"})
        return self._describe(replace(call, body=urlencode(form).encode()))
