"""IAM instance profiles for the lab's client hosts, which pose as EC2 instances.

These instances exist only in the network document. The library moto, which emulates IAM and the rest of EC2, does not
have them. So an association is stored in moto as a tag on the instance id, where it survives a restart.
`network_operations.py` calls both public functions.
"""

from dataclasses import replace
from typing import Any
from urllib.parse import urlencode
from xml.etree import ElementTree

from hsmctl.lab.aws.ec2_protocol import Form
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsService
from hsmctl.lab.network.vpc import Document

_TAG = "lab:instance-profile"
_API_VERSIONS = {"ec2": "2016-11-15", "iam": "2010-05-08"}


def associate_instance_profile(moto: AwsService, call: AwsRequest, form: Form) -> dict[str, Any]:
    """Answer AssociateIamInstanceProfile; raises AwsError if the profile is missing or the instance has one."""
    instance_id = form["InstanceId"]
    profile_name = form.get("IamInstanceProfile.Name") or form.get("IamInstanceProfile.Arn", "").rpartition("/")[2]
    profile_answer = _query_moto(moto, call, "iam", "GetInstanceProfile", {"InstanceProfileName": profile_name})
    arn = profile_answer.findtext(".//{*}InstanceProfile/{*}Arn")
    if not arn:
        raise AwsError(
            "InvalidParameterValue", f"Value ({profile_name}) for parameter iamInstanceProfile.name is invalid."
        )
    if instance_id in _read_profile_arns(moto, call):
        raise AwsError("IncorrectState", f"There is an existing association for instance {instance_id}")
    _query_moto(moto, call, "ec2", "CreateTags", {"ResourceId.1": instance_id, "Tag.1.Key": _TAG, "Tag.1.Value": arn})
    association = {"InstanceId": instance_id, "IamInstanceProfile": {"Arn": arn}, "State": "associated"}
    return {"IamInstanceProfileAssociation": association}


def with_profiles(moto: AwsService, call: AwsRequest, document: Document) -> Document:
    """Return a copy of the network document in which each instance shows its profile, if it has one."""
    profiles = {
        instance: {"IamInstanceProfile": {"Arn": arn}} for instance, arn in _read_profile_arns(moto, call).items()
    }
    return {**document, "Instances": [{**row, **profiles.get(row["InstanceId"], {})} for row in document["Instances"]]}


def _read_profile_arns(moto: AwsService, call: AwsRequest) -> dict[str, str]:
    """Return the ARN of each associated profile, by instance id."""
    tags = _query_moto(moto, call, "ec2", "DescribeTags", {"Filter.1.Name": "key", "Filter.1.Value.1": _TAG})
    return {row.findtext("{*}resourceId", ""): row.findtext("{*}value", "") for row in tags.findall("{*}tagSet/*")}


def _query_moto(moto: AwsService, call: AwsRequest, service: str, operation: str, form: Form) -> ElementTree.Element:
    """Send another request to moto with the identity of `call`, and return the parsed XML answer."""
    authorization = call.headers.get("authorization", "").replace("/ec2/aws4_request", f"/{service}/aws4_request")
    body = urlencode({"Action": operation, "Version": _API_VERSIONS[service], **form}).encode()
    moto_call = replace(call, service=service, headers={**call.headers, "authorization": authorization}, body=body)
    return ElementTree.fromstring(moto.answer(moto_call).body)  # noqa: S314 - moto's answer
