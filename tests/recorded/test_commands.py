"""What worked in the last release keeps working: every recorded command line, run in order against one lab."""

import json
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import boto3
import pytest
from recorded import play
from support.fork_server import LATEST_METRICS_ONLY

from hsmctl.lab.aws.cloudwatch import NAMESPACE

pytestmark = pytest.mark.extended


@pytest.fixture
def player(tmp_path: Path) -> Iterator[play.Player]:
    """A player whose answers do not depend on whether a new minute begins between two commands.

    With the counts of the minute before, a check rightly says more than was recorded: that a key was lost, for example.
    """
    with play.player(tmp_path) as playing:
        playing.environment[LATEST_METRICS_ONLY] = "1"
        yield playing


@pytest.mark.time_limit(1200)
@pytest.mark.parametrize("name", play.RECORDS)
def test_recorded_commands_end_and_answer_as_recorded(name: str, player: play.Player) -> None:
    changes = []
    for entry in play.read(play.LAST_RELEASE / name):
        differences = play.differences(entry, player.run(entry)[0])
        changes += [f"$ {entry.line}\n    {where}: {what}" for where, what in differences.items()]
    assert not changes, "\n".join([*changes, "changed on purpose? `corrected PATH: REASON` in the record says so"])


def test_the_lab_of_the_records_forgets_the_counts_of_earlier_minutes(player: play.Player) -> None:
    player.run(play.Entry("hsmctl lab up --hsms 1 --seed-keys 0"))
    _, ran = player.run(play.Entry("hsmctl lab env -o json"))
    variables = json.loads(ran["out"])["data"]
    cloudwatch = boto3.client(
        "cloudwatch",
        endpoint_url=variables["AWS_ENDPOINT_URL"],
        region_name=variables["AWS_REGION"],
        aws_access_key_id=variables["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
    )
    now = datetime.now(UTC)
    hour = timedelta(hours=1)
    region = {"Name": "Region", "Value": variables["AWS_REGION"]}
    metric = {"MetricName": "HsmKeysTokenOccupied", "Dimensions": [region]}
    earlier_count = {**metric, "Timestamp": now - timedelta(minutes=2), "Value": 7}
    with closing(cloudwatch):
        cloudwatch.put_metric_data(Namespace=NAMESPACE, MetricData=[earlier_count])
        answer = cloudwatch.get_metric_statistics(
            Namespace=NAMESPACE, **metric, StartTime=now - hour, EndTime=now + hour, Period=60, Statistics=["Maximum"]
        )
    assert [point["Maximum"] for point in answer["Datapoints"]] == [0]
