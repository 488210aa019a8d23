"""`status` after 30,000 changes against the first day, and the requests to S3 of a runner with an empty state folder.

The commands are whole processes on a lab. Its history repeats real changes, 16 on each day: one in eight orders an HSM
and one deletes an HSM. The team's older entries are in the state folder of the machine that has read them; only the
newest are also put into the bucket, so a runner that asked for any other would fail. Making the history takes minutes.

    scripts/bench history [CHANGES]
"""

import json
import sys
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from measuring import HSMCTL, PYTHON, Cost, ScratchLab, median, run, scratch_lab, show

RUNS = 5
CHANGES_A_DAY = 16
BUCKET = "hsmctl-lab"
COUNTING = """
from botocore.client import BaseClient
from hsmctl.__main__ import main
call = BaseClient._make_api_call
def counted(client, operation, parameters):
    if client.meta.service_model.service_name == "s3":
        with open(LOG, "a") as log:
            print(operation, parameters.get("Key", parameters.get("Prefix", "/")).split("/")[1], file=log)
    return call(client, operation, parameters)
BaseClient._make_api_call = counted
main()
"""


def make_real_changes(lab: ScratchLab) -> None:
    cluster_id = lab.output("cluster", "list", "-o", "name").strip()
    old_hsms = set(lab.output("hsm", "list", "-o", "name").split())
    lab.run("hsm", "add", "--update-clients")
    (new_hsm,) = set(lab.output("hsm", "list", "-o", "name").split()) - old_hsms
    lab.run("hsm", "remove", new_hsm, "--update-clients", "--confirm", cluster_id[-6:])
    for number in range(6):
        lab.run("cluster", "tag", cluster_id, f"round={number}")


def repeated_records(model: Path, change_count: int) -> Iterator[dict[str, Any]]:
    """Yield the records of the model's operations again and again, under new ids and on days that end today."""
    records_by_operation: dict[str, list[dict[str, Any]]] = {}
    for record in map(json.loads, model.read_text().splitlines()):
        if "operation" in record:
            records_by_operation.setdefault(record["operation"], []).append(record)
    models = list(records_by_operation.values())
    now = datetime.now(UTC)
    for number in range(change_count):
        at = now - timedelta(days=(change_count - number) / CHANGES_A_DAY)
        for record in models[number % len(models)]:
            yield {**record, "operation": f"{number:026d}", "at": at.isoformat()}


def write_own_history(model: Path, folder: Path, change_count: int) -> None:
    from hsmctl.state.io.journal_lines import line_digest

    folder.mkdir(mode=0o700, parents=True)
    line = b""
    with (folder / model.name).open("wb") as stream:
        for record in repeated_records(model, change_count):
            line = json.dumps({**record, "previous": line_digest(line)}, separators=(",", ":")).encode() + b"\n"
            stream.write(line)


def write_team_history(model: Path, folder: Path, change_count: int) -> None:
    import boto3

    from hsmctl.state.io.s3_bucket import BucketObject
    from hsmctl.state.io.state_copy import StateCopy
    from hsmctl.state.rules.chain import SharedEntry, digest, entry_key

    (path,) = folder.glob("team/*.sqlite")
    copy = StateCopy(path)
    link = None
    objects: dict[str, BucketObject] = {}
    for number, record in enumerate(repeated_records(model, change_count), 1):
        if len(objects) == 5000:
            copy.keep(objects)
            objects = {}
        entry = SharedEntry(entry_id=f"{number:032d}", machine="colleague", records=(record,))
        body = replace(entry, previous=link, after=link).encoded()
        objects[entry_key(number)] = BucketObject(body, "", timedelta())
        link = digest(body)
    copy.keep(objects)
    boto3.client("s3").put_object(Bucket=BUCKET, Key=f"{change_count}/{max(objects)}", Body=body)


def write_history(env: dict[str, str], *arguments: object) -> None:
    """Write it in another process: a child reports at least the peak memory of its parent."""
    run([PYTHON, __file__, "--write", *arguments], env)


def own_machine(lab: ScratchLab, model: Path, change_count: int) -> dict[str, str]:
    env = lab.env | {"HSMCTL_STATE_HOME": f"{lab.folder}/own-{change_count}"}
    write_history(env, "own", model, env["HSMCTL_STATE_HOME"], change_count)
    return env


def team_machine(lab: ScratchLab, model: Path, change_count: int) -> dict[str, str]:
    env = lab.env | {
        "HSMCTL_STATE_HOME": f"{lab.folder}/team-{change_count}",
        "HSMCTL_SHARED_STATE": f"s3://{BUCKET}/{change_count}",
    }
    run([HSMCTL, "team", "status"], env)
    write_history(env, "team", model, env["HSMCTL_STATE_HOME"], change_count)
    return env


def compare_status(first_day: dict[str, str], later: dict[str, str], change_count: int) -> None:
    run([HSMCTL, "operation", "show", f"{CHANGES_A_DAY - 1:026d}"], first_day)
    show("making the summary, once", run([HSMCTL, "operation", "show", f"{change_count - 1:026d}"], later))
    time.sleep(2)
    runs = [[run([HSMCTL, "status"], env) for env in (first_day, later)] for _ in range(RUNS)]
    before, after = map(median, zip(*runs, strict=True))
    show("status on the first day", before)
    show(f"after {change_count:,} changes", after, ratios(before, after))


def ratios(before: Cost, after: Cost) -> str:
    return f"{after.cpu / before.cpu:.2f} x CPU, {after.mib / before.mib:.2f} x memory"


def count_requests(lab: ScratchLab, env: dict[str, str], change_count: int) -> None:
    log = lab.folder / f"requests-{change_count}"
    runner = env | {"HSMCTL_STATE_HOME": f"{lab.folder}/runner-{change_count}"}
    run([PYTHON, "-c", f"LOG = {str(log)!r}{COUNTING}", "sync", "check", "--all-clusters", "--require-keys"], runner)
    requests = Counter(log.read_text().splitlines())
    print(f"  a fresh runner's sync check after {change_count:,} changes: {requests.total()} requests to S3")
    print("   ", ", ".join(f"{count} {name}" for name, count in requests.items()))


def main() -> None:
    if sys.argv[1:2] == ["--write"]:
        kind, model_name, folder, count = sys.argv[2:]
        write = write_own_history if kind == "own" else write_team_history
        write(Path(model_name), Path(folder), int(count))
        return
    change_count = int(sys.argv[1]) if sys.argv[1:] else 30_000
    with scratch_lab() as lab:
        lab.up(hsms=2, seed_keys=20)
        make_real_changes(lab)
        model = Path(lab.env["HSMCTL_STATE_HOME"], "journal.jsonl")
        for name, make_machine in (("own state", own_machine), ("shared state", team_machine)):
            print(name)
            first_day = make_machine(lab, model, CHANGES_A_DAY)
            later = make_machine(lab, model, change_count)
            compare_status(first_day, later, change_count)
        count_requests(lab, first_day, CHANGES_A_DAY)
        count_requests(lab, later, change_count)


if __name__ == "__main__":
    main()
