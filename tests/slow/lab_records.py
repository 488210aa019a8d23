"""What the journal and the lab's CloudTrail have recorded, read from their files."""

import json
from collections import Counter
from pathlib import Path


def journal(kind: str) -> list[dict]:
    """The records of one kind."""
    return [each for each in _lines("state/journal.jsonl") if each["kind"] == kind]


def requests(*operations: str) -> Counter[str]:
    """How often AWS was asked for each of these operations."""
    return Counter(each["eventName"] for each in _lines("lab/aws/cloudtrail.jsonl") if each["eventName"] in operations)


def _lines(path: str) -> list[dict]:
    return [json.loads(line) for line in Path(path).read_text().splitlines()]
