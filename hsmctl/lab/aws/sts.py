"""STS's GetCallerIdentity for the lab's own access key, which belongs to the IAM user `lab`.

The library moto emulates the rest of STS. It does not know this key and takes seconds to load, so the lab answers this
request itself.
"""

import uuid

from hsmctl.lab.aws.protocol import AwsRequest, AwsResponse

_IDENTITY_XML = """\
<GetCallerIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
  <GetCallerIdentityResult>
    <Arn>arn:aws:iam::{account_id}:user/lab</Arn>
    <UserId>{user_id}</UserId>
    <Account>{account_id}</Account>
  </GetCallerIdentityResult>
  <ResponseMetadata><RequestId>{request_id}</RequestId></ResponseMetadata>
</GetCallerIdentityResponse>
"""


class Sts:
    """Answers GetCallerIdentity for one account."""

    def __init__(self, account_id: str) -> None:
        self._account_id = account_id

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Return the identity of the IAM user `lab`."""
        body = _IDENTITY_XML.format(
            account_id=self._account_id, user_id=f"AIDA{call.access_key_id[4:]}", request_id=uuid.uuid4()
        )
        return AwsResponse(body=body.encode(), content_type="text/xml")
