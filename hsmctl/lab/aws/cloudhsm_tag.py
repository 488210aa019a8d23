"""TagResource, UntagResource and ListTags of the CloudHSM API in the lab."""

from collections.abc import Mapping, Sequence

from hsmctl.lab.aws.cloudhsm_request import ServiceContext, paginate
from hsmctl.lab.aws.cloudhsm_state import BackupRecord, ClusterRecord
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.protocol import AwsError

_MAX_TAGS = 50
_PAGE_SIZE = 100


def tag_resource(context: ServiceContext, request: Members) -> Members:
    """Answer TagResource: add tags or change their values."""
    resource = _find_resource(context, request["ResourceId"])
    tags = resource.tags | parse_tag_list(request["TagList"])
    if len(tags) > _MAX_TAGS:
        raise AwsError("CloudHsmResourceLimitExceededException", f"A resource has at most {_MAX_TAGS} tags.")
    resource.tags = tags
    return {}


def untag_resource(context: ServiceContext, request: Members) -> Members:
    """Answer UntagResource. Unknown keys are ignored."""
    resource = _find_resource(context, request["ResourceId"])
    resource.tags = {key: value for key, value in resource.tags.items() if key not in request["TagKeyList"]}
    return {}


def list_tags(context: ServiceContext, request: Members) -> Members:
    """Answer ListTags, sorted by key."""
    tags = _find_resource(context, request["ResourceId"]).tags
    tags_on_page, next_token = paginate(
        request, [(tag["Key"], tag) for tag in tag_list(dict(sorted(tags.items())))], _PAGE_SIZE
    )
    return {"TagList": tags_on_page, "NextToken": next_token}


def tag_list(tags: Mapping[str, str]) -> list[Mapping[str, str]]:
    """Convert tags to the API's list of `Key` and `Value` pairs."""
    return [{"Key": key, "Value": value} for key, value in tags.items()]


def parse_tag_list(requested_tags: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """Convert a request's `TagList` to a dict; raise AwsError for a duplicate or reserved key."""
    tags = {tag["Key"]: tag["Value"] for tag in requested_tags}
    if len(tags) < len(requested_tags):
        raise AwsError("CloudHsmTagException", "A tag key occurs more than once.")
    if any(key.lower().startswith("aws:") for key in tags):
        raise AwsError("CloudHsmTagException", "Tag keys that start with aws: are reserved.")
    return tags


def _find_resource(context: ServiceContext, resource_id: str) -> ClusterRecord | BackupRecord:
    """Return the cluster or backup with this id."""
    if resource_id.startswith("cluster-"):
        return context.cluster(resource_id)
    return context.backup(resource_id)
