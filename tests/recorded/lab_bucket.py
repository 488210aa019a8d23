"""The objects in a lab's bucket."""

import re
import shlex
from pathlib import Path

import boto3

NAME = "hsmctl-lab"
URL = f"s3://{NAME}/team"


class LabBucket:
    """The bucket of the lab whose `hsmctl lab env` printed these lines."""

    def __init__(self, exports: str) -> None:
        found = {name: shlex.split(value)[0] for name, value in re.findall(r"^export (\w+)=(.+)", exports, re.M)}
        self._client = boto3.Session(
            found["AWS_ACCESS_KEY_ID"], found["AWS_SECRET_ACCESS_KEY"], region_name=found["AWS_REGION"]
        ).client("s3", endpoint_url=found["AWS_ENDPOINT_URL"])

    def objects(self) -> dict[str, bytes]:
        """The content of each key."""
        keys = [each["Key"] for each in self._client.list_objects_v2(Bucket=NAME).get("Contents", ())]
        return {key: self._client.get_object(Bucket=NAME, Key=key)["Body"].read() for key in keys}

    def save(self, folder: Path) -> None:
        """Write a file for each object."""
        for key, content in self.objects().items():
            (folder / key).parent.mkdir(parents=True, exist_ok=True)
            (folder / key).write_bytes(content)
