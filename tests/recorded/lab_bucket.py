"""A lab's AWS, and the objects in its bucket."""

import re
import shlex
from pathlib import Path

import boto3

NAME = "hsmctl-lab"
URL = f"s3://{NAME}/team"


def lab_client(exports: str, service: str):
    """A client of the AWS of the lab whose `hsmctl lab env` printed these lines."""
    variables = {name: shlex.split(value)[0] for name, value in re.findall(r"^export (\w+)=(.+)", exports, re.M)}
    session = boto3.Session(
        variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"], region_name=variables["AWS_REGION"]
    )
    return session.client(service, endpoint_url=variables["AWS_ENDPOINT_URL"])


class LabBucket:
    """The bucket of the lab whose `hsmctl lab env` printed these lines."""

    def __init__(self, exports: str) -> None:
        self._client = lab_client(exports, "s3")

    def objects(self) -> dict[str, bytes]:
        """The content of each key."""
        keys = [each["Key"] for each in self._client.list_objects_v2(Bucket=NAME).get("Contents", ())]
        return {key: self._client.get_object(Bucket=NAME, Key=key)["Body"].read() for key in keys}

    def save(self, folder: Path) -> None:
        """Write a file for each object."""
        for key, content in self.objects().items():
            (folder / key).parent.mkdir(parents=True, exist_ok=True)
            (folder / key).write_bytes(content)
