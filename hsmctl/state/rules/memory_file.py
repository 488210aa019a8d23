"""Serializes a cluster's `Memory` as compressed JSON, for the local history and for a team's bucket.

The JSON names here are a stored format, which different releases share. They stay when a field is renamed in the code,
and a field that is added needs a default.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict
from hsmctl.state.rules.check_file import CHECKS, compress_lines, decompress_lines
from hsmctl.state.rules.observation import (
    ListedKeyCount,
    Memory,
    Method,
    Observation,
    Scope,
    SeenKey,
    Sighting,
    StoredFinding,
    Subject,
    Topic,
)

FORMAT = 1


def memory_key(cluster_id: str) -> str:
    """Return the object key of a cluster's memory in the bucket.

    It is below `checks/`, where even the read-only viewer role may write. Its suffix differs from that of the files of
    checks, so earlier releases do not read it.
    """
    return f"{CHECKS}observations/{cluster_id}.json.gz"


def pack_memory(memory: Memory) -> bytes:
    """Return a memory as compressed JSON.

    Two members serve data of earlier releases. `check_times` has the times of the recent sync checks that have an
    observation, so any other check is by an earlier release. `rows_until` is the time up to which the problems that
    those releases stored on this machine were converted.
    """
    document = {
        "format": FORMAT,
        "observations": [_observation_fields(observation) for observation in memory.observations],
        "check_times": sorted(memory.check_times),
        "rows_until": memory.rows_until,
    }
    return compress_lines([json.dumps(document, default=datetime.isoformat).encode()])


def unpack_memory(body: bytes) -> Memory:
    """Parse the result of `pack_memory`.

    Raises ValueError if the content is damaged.

    Raises Conflict if a newer hsmctl wrote it.
    """
    try:
        document = json_document(decompress_lines(body)[0])
        if document["format"] > FORMAT:
            why = f"their format is {document['format']}; this hsmctl reads up to {FORMAT}"
            raise Conflict("the stored observations", why, "update hsmctl")
        return Memory(
            observations=tuple(map(_parse_observation, document["observations"])),
            check_times=frozenset(map(_parse_time, document["check_times"])),
            rows_until=_parse_time(document["rows_until"]),
        )
    except (KeyError, OverflowError, TypeError, ValueError) as error:
        raise ValueError("the stored observations are damaged") from error


def _observation_fields(observation: Observation) -> dict[str, object]:
    """Return the JSON object of an observation.

    `position` is a time that orders the observations even if the clocks of a team's machines differ. `follows` is the
    newest position when the command began to read; it can close only problems found up to then.

    `subjects` are the parts of the cluster that were seen completely, as (topic, name) pairs, and `method` says how
    they were read. `sightings` says, by problem id, what became of keys and users that were reported earlier, such as
    "deleted".

    `verdict` is the result of a sync check, and empty for other commands. `key_count` is null or (total, asymmetric),
    and `unlisted_users` are the crypto users whose keys were not listed. A `private` observation is not sent to the
    team; `sent` says whether the team's bucket has it.
    """
    return {
        "at": observation.at,
        "position": observation.position,
        "follows": observation.follows,
        "method": observation.scope.method,
        "subjects": sorted(observation.scope.subjects),
        "hsms": observation.scope.hsms,
        "findings": [_finding_fields(finding) for finding in observation.findings],
        "sightings": observation.sightings,
        "verdict": observation.verdict,
        "says": observation.says,
        "key_count": observation.key_count,
        "unlisted_users": observation.unlisted_users,
        "details": observation.details,
        "private": observation.is_private,
        "sent": observation.is_sent,
    }


def _parse_observation(fields: Mapping[str, Any]) -> Observation:
    subjects = frozenset(Subject(Topic(topic), name) for topic, name in fields["subjects"])
    return Observation(
        at=_parse_time(fields["at"]),
        position=_parse_time(fields["position"]),
        follows=_parse_time(fields["follows"]),
        scope=Scope(method=Method(fields["method"]), subjects=subjects, hsms=tuple(fields["hsms"])),
        findings=tuple(map(_parse_finding, fields["findings"])),
        sightings={problem_id: Sighting(word) for problem_id, word in dict(fields["sightings"]).items()},
        verdict=fields["verdict"],
        says=fields["says"],
        key_count=fields["key_count"] and ListedKeyCount(*fields["key_count"]),
        unlisted_users=tuple(fields.get("unlisted_users", ())),
        details=dict(fields["details"]),
        is_private=fields["private"],
        is_sent=fields["sent"],
    )


def _finding_fields(finding: StoredFinding) -> dict[str, object]:
    """Return the JSON object of a finding.

    `id` is the same in every observation that finds this problem. `partial` means that the key or user is not on every
    HSM, and `new` that the key was probably just being copied. `hsms` are the HSMs on which it is wrong, and `holders`
    those with a good copy.
    """
    key = finding.key
    return {
        "subject": finding.subject,
        "id": finding.problem_id,
        "says": finding.says,
        "name": finding.name,
        "cause": finding.cause,
        "key": key and (key.label, key.reference, key.object_class, key.check_value, key.owner),
        "partial": finding.is_partial,
        "new": finding.is_new,
        "hsms": finding.hsms,
        "holders": finding.holders,
        "details": finding.details,
    }


def _parse_finding(fields: Mapping[str, Any]) -> StoredFinding:
    topic, name = fields["subject"]
    key = None
    if fields["key"]:
        label, reference, object_class, check_value, owner = fields["key"]
        key = SeenKey(label=label, reference=reference, object_class=object_class, check_value=check_value, owner=owner)
    return StoredFinding(
        subject=Subject(Topic(topic), name),
        problem_id=fields["id"],
        says=fields["says"],
        name=fields["name"],
        cause=fields["cause"],
        key=key,
        is_partial=fields["partial"],
        is_new=fields["new"],
        hsms=tuple(fields["hsms"]),
        holders=tuple(fields["holders"]),
        details=fields["details"],
    )


def _parse_time(text: str) -> datetime:
    return datetime.fromisoformat(text).astimezone(UTC)
