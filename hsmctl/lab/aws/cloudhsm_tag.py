"""Tags of emulated clusters and backups: TagResource, UntagResource and ListTags."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hsmctl.lab.aws.cloudhsm_request import ServiceContext, page
from hsmctl.lab.aws.cloudhsm_state import BackupRecord, ClusterRecord
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.protocol import AwsError

_LIMIT = 50
_PAGE = 100


def tag_resource(context: ServiceContext, request: Members) -> Members:
    """TagResource: add tags or change their values."""
    resource = _resource(context, request["ResourceId"])
    tags = resource.tags | checked_tags(request["TagList"])
    if len(tags) > _LIMIT:
        raise AwsError("CloudHsmResourceLimitExceededException", f"A resource has at most {_LIMIT} tags.")
    resource.tags = tags
    return {}


def untag_resource(context: ServiceContext, request: Members) -> Members:
    """UntagResource; unknown keys are ignored."""
    resource = _resource(context, request["ResourceId"])
    resource.tags = {key: value for key, value in resource.tags.items() if key not in request["TagKeyList"]}
    return {}


def list_tags(context: ServiceContext, request: Members) -> Members:
    """ListTags, sorted by key."""
    tags = _resource(context, request["ResourceId"]).tags
    shown, token = page(request, [(tag["Key"], tag) for tag in tag_list(dict(sorted(tags.items())))], _PAGE)
    return {"TagList": shown, "NextToken": token}


def tag_list(tags: Mapping[str, str]) -> list[Mapping[str, str]]:
    """Tags in the format of the service model."""
    return [{"Key": key, "Value": value} for key, value in tags.items()]


def checked_tags(given: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """Check the tags of a request."""
    tags = {tag["Key"]: tag["Value"] for tag in given}
    if len(tags) < len(given):
        raise AwsError("CloudHsmTagException", "A tag key occurs more than once.")
    if any(key.lower().startswith("aws:") for key in tags):
        raise AwsError("CloudHsmTagException", "Tag keys that start with aws: are reserved.")
    return tags


def _resource(context: ServiceContext, resource_id: str) -> ClusterRecord | BackupRecord:
    """The cluster or backup with this id."""
    if resource_id.startswith("cluster-"):
        return context.cluster(resource_id)
    return context.backup(resource_id)
