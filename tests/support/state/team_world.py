"""Several machines that share one bucket and one cluster, all in memory."""

from dataclasses import replace
from datetime import timedelta
from itertools import count

from support.world import World, lab_context

from hsmctl.base.errors import Unreachable
from hsmctl.base.state_url import StateUrl
from hsmctl.state.bucket_access import PAUSE_SECONDS
from hsmctl.state.io.s3_bucket import BucketObject

SHARED = replace(lab_context(), state=StateUrl("acme-ops", "hsmctl/"))


class MemoryBucket:
    """Implements Bucket; `before_put` and `after_put` are called with the key of each write."""

    def __init__(self, clock):
        self.clock, self.objects, self.down = clock, {}, False
        self.before_put = self.after_put = lambda key: None
        self._versions = count(1)

    def encryption_key(self):
        self._answer()
        return "alias/state"

    def versions(self, folder, after=""):
        self._answer()
        objects = self.objects.copy()  # other threads write meanwhile
        return {key: found[1] for key, found in objects.items() if key.startswith(folder) and key > after}

    def get(self, key):
        self._answer()
        if key not in self.objects:
            return None
        body, version, written = self.objects[key]
        return BucketObject(body, version, timedelta(seconds=self.clock.monotonic() - written))

    def put(self, key, body, replaces):
        self.before_put(key)
        if self.versions(key).get(key) != replaces:
            return None
        version = self.overwrite(key, body)
        self.after_put(key)
        return version

    def overwrite(self, key, body):
        self.objects[key] = body, str(next(self._versions)), self.clock.monotonic()
        return self.objects[key][1]

    def recover(self):
        self.down = False
        self.before_put = self.after_put = lambda key: None
        self.clock.sleep(PAUSE_SECONDS)

    def _answer(self):
        if self.down:
            raise Unreachable("s3", "no answer")


class TeamWorld(World):
    """A world whose journal, history and initializations are real; each state folder is one machine."""

    def __post_init__(self):
        super().__post_init__()
        self.bucket = MemoryBucket(self.clock)

    def hsmctl(self, context=None, **options):
        return super().hsmctl(context or SHARED, **options)

    def stand_in(self, connection):
        super().stand_in(connection)
        del connection.journal, connection.history, connection.initializations, connection.holds
        connection.bucket = self.bucket if connection.context.state else None
