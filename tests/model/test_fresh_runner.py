"""A CI runner begins without a state folder, and pays for every request to the team's bucket."""

import pytest
from support.model.timeline import MINUTE
from support.model.walk import Setting, walking

pytestmark = pytest.mark.extended

REQUESTS_OF_0_7_0 = {
    "sync check --all-clusters --require-keys": 15,
    "sync check orders": 9,
    "status": 12,
    "status orders --all": 23,
    "client check --cluster orders": 13,
}


class CountedBucket:
    def __init__(self, bucket):
        self._bucket = bucket
        self.requests = 0

    def __getattr__(self, name):
        def request(*arguments, **options):
            self.requests += 1
            return getattr(self._bucket, name)(*arguments, **options)

        return request


@pytest.mark.parametrize(("line", "most"), REQUESTS_OF_0_7_0.items())
def test_a_fresh_runner_needs_no_more_requests_to_s3_than_in_0_7_0(line, most):
    with walking(Setting(shares_state=True)) as walk:
        desk, runner = walk.machines
        desk.run("sync check --all-clusters")
        walk.cloud.timeline.sleep(5 * MINUTE)
        runner.bucket = CountedBucket(walk.bucket)
        runner.run(line)
    assert 0 < runner.bucket.requests <= most
