"""Serializes a cluster's `Memory` as compressed JSON, for the local history and for a team's bucket.

The JSON names here are a stored format, which different releases share. They stay when a field is renamed in the code,
and a field that is added needs a default. A colleague's earlier release rewrites the team's file without the members
that it does not know, but it keeps a finding's `details` as they are. So whose a finding is stands there, and
its `context` and `needs_sighting` too.
"""

import json
from dataclasses import replace
from datetime import datetime

from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict
from hsmctl.base.typed_json import StoredForm, read_as, read_member
from hsmctl.state.rules.check_file import CHECKS, compress_lines, decompress_lines
from hsmctl.state.rules.observation import Memory, Observation, Scope, SeenKey, StoredFinding, Whose

FORMAT = 1
_FORMS = (
    StoredForm(Memory, required=["observations", "check_times", "rows_until"]),
    StoredForm(
        Observation,
        names={"scope": "", "is_private": "private", "is_sent": "sent", "is_received": "received"},
        required=["findings", "sightings", "position", "follows", "verdict", "details", "is_private", "is_sent"],
    ),
    StoredForm(Scope, required=["method", "subjects", "hsms"]),
    StoredForm(
        StoredFinding,
        names={"problem_id": "id", "is_partial": "partial", "is_new": "new"},
        required=["name", "cause", "key", "is_partial", "is_new", "hsms", "holders", "details"],
    ),
    StoredForm(SeenKey, is_list=True),
)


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
        if read_member(document, "format", int) > FORMAT:
            why = f"their format is {document['format']}; this hsmctl reads up to {FORMAT}"
            raise Conflict("the stored observations", why, "update hsmctl")
        memory = read_as(Memory, document, *_FORMS)
    except ValueError as error:
        raise ValueError("the stored observations are damaged") from error
    observations = (
        replace(observation, findings=tuple(map(_with_later_fields, observation.findings)))
        for observation in memory.observations
    )
    return replace(memory, observations=tuple(observations))


def _with_later_fields(finding: StoredFinding) -> StoredFinding:
    """Take the fields out of a finding's details that earlier releases did not have."""
    finding = _with_owner(finding)
    match finding.details:
        case {"needs_sighting": bool(needs_sighting), "context": str(context), **details}:
            return replace(finding, needs_sighting=needs_sighting, context=context, details=details or None)
    return replace(finding, needs_sighting=False)


def _with_owner(finding: StoredFinding) -> StoredFinding:
    """Take whose a finding is out of its details. A word of a later release counts as none."""
    match finding.details:
        case {"whose": str(whose), "machine": str(machine), **details} if whose in tuple(Whose):
            return replace(finding, whose=Whose(whose), machine=machine, details=details or None)
    return replace(finding, whose=Whose.UNSAID)


def _observation_fields(observation: Observation) -> dict[str, object]:
    """Return the JSON object of an observation.

    `position` is a time that orders the observations even if the clocks of a team's machines differ. `follows` is the
    newest position when the command began to read; it can close only problems found up to then.

    `subjects` are the parts of the cluster that were seen completely, as (topic, name) pairs, and `method` says how
    they were read. `sightings` says, by problem id, what became of the problems that were reported earlier, such as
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
        **({"silent": observation.scope.silent} if observation.scope.silent else {}),
        "findings": [_finding_fields(finding) for finding in observation.findings],
        "sightings": observation.sightings,
        "verdict": observation.verdict,
        "says": observation.says,
        "key_count": observation.key_count,
        "unlisted_users": observation.unlisted_users,
        "details": observation.details,
        "private": observation.is_private,
        "sent": observation.is_sent,
        "received": observation.is_received,
    }


def _finding_fields(finding: StoredFinding) -> dict[str, object]:
    """Return the JSON object of a finding.

    `id` is the same in every observation that finds this problem. `partial` means that the key or user is not on every
    HSM, and `new` that the key was probably just being copied. `hsms` are the HSMs on which it is wrong, and `holders`
    those with a good copy.
    """
    key = finding.key
    details = finding.details
    if finding.whose is not Whose.UNSAID:
        evidence = details if isinstance(details, dict) else {}
        details = {**evidence, "whose": finding.whose, "machine": finding.machine}
        details |= {"needs_sighting": finding.needs_sighting, "context": finding.context}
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
        "details": details,
    }
