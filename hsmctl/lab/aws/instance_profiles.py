"""Instance profiles for the instances of the lab's network document.

moto does not have these instances, so an association is kept there as a tag, which survives a restart.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any
from urllib.parse import urlencode
from xml.etree import ElementTree

from hsmctl.lab.aws.ec2_protocol import Form
from hsmctl.lab.aws.protocol import AwsError, AwsService, Call
from hsmctl.lab.network.vpc import Document

_TAG = "lab:instance-profile"
_VERSIONS = {"ec2": "2016-11-15", "iam": "2010-05-08"}


def associate(rest: AwsService, call: Call, form: Form) -> dict[str, Any]:
    """Answer AssociateIamInstanceProfile; raises AwsError if the profile is missing or the instance has one."""
    instance = form["InstanceId"]
    name = form.get("IamInstanceProfile.Name") or form.get("IamInstanceProfile.Arn", "").rpartition("/")[2]
    found = _ask(rest, call, "iam", "GetInstanceProfile", {"InstanceProfileName": name})
    arn = found.findtext(".//{*}InstanceProfile/{*}Arn")
    if not arn:
        raise AwsError("InvalidParameterValue", f"Value ({name}) for parameter iamInstanceProfile.name is invalid.")
    if instance in _profiles(rest, call):
        raise AwsError("IncorrectState", f"There is an existing association for instance {instance}")
    _ask(rest, call, "ec2", "CreateTags", {"ResourceId.1": instance, "Tag.1.Key": _TAG, "Tag.1.Value": arn})
    association = {"InstanceId": instance, "IamInstanceProfile": {"Arn": arn}, "State": "associated"}
    return {"IamInstanceProfileAssociation": association}


def with_profiles(rest: AwsService, call: Call, document: Document) -> Document:
    """The document with the profile of each instance that has one."""
    profiles = {instance: {"IamInstanceProfile": {"Arn": arn}} for instance, arn in _profiles(rest, call).items()}
    return {**document, "Instances": [{**row, **profiles.get(row["InstanceId"], {})} for row in document["Instances"]]}


def _profiles(rest: AwsService, call: Call) -> dict[str, str]:
    tags = _ask(rest, call, "ec2", "DescribeTags", {"Filter.1.Name": "key", "Filter.1.Value.1": _TAG})
    return {row.findtext("{*}resourceId", ""): row.findtext("{*}value", "") for row in tags.findall("{*}tagSet/*")}


def _ask(rest: AwsService, call: Call, service: str, operation: str, form: Form) -> ElementTree.Element:
    """Make a request to moto as the caller."""
    scope = call.headers.get("authorization", "").replace("/ec2/aws4_request", f"/{service}/aws4_request")
    body = urlencode({"Action": operation, "Version": _VERSIONS[service], **form}).encode()
    asked = replace(call, service=service, headers={**call.headers, "authorization": scope}, body=body)
    return ElementTree.fromstring(rest.answer(asked).body)  # noqa: S314 - moto's answer
