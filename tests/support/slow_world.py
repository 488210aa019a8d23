"""The slow profile of the lab on a clock in memory: a healthy cluster with two HSMs and 10,000 keys.

Each thread has a time of its own. It begins at that of the thread that started it, and whoever takes a result from it
has waited until then. So work that runs in parallel takes as long as it would really, whatever the machine's load.
"""

from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from dataclasses import replace
from datetime import timedelta
from functools import cache

from support.command_run import hsmctl
from support.host.memory_clients import MemoryCluster, MemoryConsoles
from support.status.scheduled_world import ScheduledWorld
from support.token.memory_tokens import FakeToken
from support.world import CLUSTER, HSMS, NOW, seed_keys, three_hsms

from hsmctl.base import fanout
from hsmctl.base.progress import track_listing
from hsmctl.base.time_limit import LONG_SILENCE_SECONDS, SILENCE_SECONDS, answer_timeout, timed_out
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.lab import slow_profile

KEY_COUNT = 10_000
_CLI_PAGE = 1000
_LIBRARY_PAGE = 400


class ThreadClock:
    """Implements Clock; time passes only by sleep(), and only for the thread that sleeps."""

    def __init__(self):
        self._seconds = ContextVar("seconds", default=0.0)

    def now(self):
        return NOW + timedelta(seconds=self.monotonic())

    def monotonic(self):
        return self._seconds.get()

    def sleep(self, seconds):
        self._seconds.set(self.monotonic() + seconds)

    def govern_fan_outs(self, monkeypatch):
        """Let a fan-out see only the outcomes that are there by its deadline on this clock."""
        ended_at = {}
        run_work = fanout._capture_outcome
        real_outcomes = fanout.FanOut.outcomes

        def timed_outcome(work, target):
            outcome = run_work(work, target)
            ended_at[id(outcome)] = self.monotonic()
            return outcome

        def outcomes(fan, until):
            for place, outcome in real_outcomes(fan, self.monotonic() + 600):
                end = ended_at[id(outcome)]
                self.sleep(max(0.0, min(end, until) - self.monotonic()))
                if end > self.monotonic() + 1e-6:
                    fan.waiting[place] = fan._targets[place]
                    fan._answers.put((place, outcome))
                    return
                yield place, outcome

        monkeypatch.setattr(
            fanout, "_capture_outcome", lambda work, target: copy_context().run(timed_outcome, work, target)
        )
        monkeypatch.setattr(fanout.FanOut, "outcomes", outcomes)


class _Delayed:
    """An adapter whose methods take their time."""

    def __init__(self, adapter, wait, **replaced):
        vars(self).update(replaced, _adapter=adapter, _wait=wait)

    def __getattr__(self, name):
        member = getattr(self._adapter, name)
        if not callable(member):
            return member

        def call(*arguments, **options):
            self._wait(name)
            return member(*arguments, **options)

        return call


@cache
def _keys():
    keys = seed_keys(KEY_COUNT)
    reports = (
        ReportedKey(
            reference=f"0x{number:016x}",
            label=key.identity.label.decode(),
            coverage="full",
            owners={"crypto_user": "full"},
            attributes={
                "class": "secret-key",
                "label": key.identity.label.decode(),
                "id": f"0x{key.identity.key_id.hex()}",
            },
        )
        for number, key in enumerate(keys)
    )
    return keys, tuple(reports)


class SlowWorld(ScheduledWorld):
    """`factor` multiplies every delay. A listing stops answering after `pages_until_silence` pages, if that is set."""

    factor = 1.0
    pages_until_silence = None

    @classmethod
    def on_clock(cls, folder, monkeypatch, factor=1.0):
        world = cls.at(folder)
        world.factor = factor
        world.clock = ThreadClock()
        world.clock.govern_fan_outs(monkeypatch)
        cluster = three_hsms()
        world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[:2])
        addresses = world.consoles.cluster.addresses[:2]
        world.clients.hosts = {"app1": addresses}
        world.consoles = _SlowConsoles(world, MemoryCluster(HSMS[:2], addresses))
        keys, world.consoles.cluster.keys = _keys()
        world.estate.keys = {hsm_id: [float(KEY_COUNT)] * 30 for hsm_id in HSMS[:2]}
        world.tokens.held = {CLUSTER: list(keys)}
        world.tokens.token_for = lambda *arguments: _SlowToken(world, *arguments)
        world.aws.plane = _Delayed(world.plane, world.wait_for_aws)
        return world

    def run(self, *words):
        began = self.clock.monotonic()
        self.wait(slow_profile.CREDENTIAL_HELPER_SECONDS)
        return hsmctl(
            self, *words, context=self.context, folder=self.folder, age=lambda: self.clock.monotonic() - began
        )

    def let_new_hsms_join(self):
        """From now on, a new HSM has all keys and users at once, and the client host connects to it."""
        create_hsm = self.plane.create_hsm

        def create_and_join(*arguments):
            hsm = create_hsm(*arguments)
            old = self.consoles.cluster
            self.consoles.cluster = MemoryCluster((*old.hsms, hsm.hsm_id), (*old.addresses, hsm.address))
            self.consoles.cluster.keys = old.keys
            self.estate.keys[hsm.hsm_id] = self.estate.keys[HSMS[0]]
            return hsm

        self.plane.create_hsm = create_and_join

    def lose_key(self, position=0):
        keys = list(self.consoles.cluster.keys)
        keys[position] = replace(keys[position], coverage="inconsistent")
        self.consoles.cluster.keys = tuple(keys)

    def stand_in(self, connection):
        super().stand_in(connection)
        for kind, adapter in connection.outside.items():
            if kind.__name__.startswith("Aws"):
                connection.outside[kind] = _Delayed(adapter, self.wait_for_aws)

    def wait_for_aws(self, operation):
        self.wait(slow_profile.aws_call_seconds(operation))

    def wait(self, seconds, silence=SILENCE_SECONDS):
        """Take the time of one answer, which hsmctl awaits for so long a silence."""
        allowed = answer_timeout(silence)
        self.clock.sleep(min(allowed, seconds * self.factor))
        if seconds * self.factor > allowed:
            raise timed_out("no answer", silence=silence)

    def list_in_pages(self, items, noun, page_size, seconds_of):
        with track_listing(noun, self.clock) as tally:
            for number, start in enumerate(range(0, len(items), page_size)):
                page = items[start : start + page_size]
                is_silent = number == self.pages_until_silence
                self.wait(float("inf") if is_silent else seconds_of(page), LONG_SILENCE_SECONDS)
                tally.add(page, len(items))


class _SlowConsoles(MemoryConsoles):
    def __init__(self, world, cluster):
        super().__init__(cluster)
        self._world = world

    @contextmanager
    def open(self, host, cluster_id, config=""):
        self._world.wait(slow_profile.TUNNEL_START_SECONDS)
        self._world.wait(slow_profile.CLIENT_START_SECONDS)
        with super().open(host, cluster_id) as console:
            yield _Delayed(console, self._command, login=lambda *arguments: self._login(console, *arguments))

    def _command(self, name):
        self._world.wait(
            slow_profile.cli_command_seconds(name, None, verbose=False) + slow_profile.TUNNEL_ROUND_TRIP_SECONDS
        )

    @contextmanager
    def _login(self, console, *arguments):
        self._world.wait(slow_profile.LOGIN_SECONDS)
        with console.login(*arguments) as session:

            def keys(only=None, *, verbose=True):
                listed, total = session.keys(only, verbose=verbose)

                def seconds_of(page):
                    return slow_profile.cli_command_seconds("key list", {"matched_keys": page}, verbose=verbose)

                self._world.list_in_pages(listed, "key", _CLI_PAGE, seconds_of)
                return listed, total

            yield _Delayed(session, self._command, keys=keys)


class _SlowToken(FakeToken):
    def __init__(self, world, *arguments):
        super().__init__(*arguments)
        self._world = world
        world.wait(slow_profile.TUNNEL_START_SECONDS)
        for operation in ("hello", "login"):
            world.wait(slow_profile.library_call_seconds(operation))

    def inventory(self, *, skip_unreadable=False):
        inventory = super().inventory()

        def seconds_of(page):
            return slow_profile.library_reply_seconds("inventory", {"keys": page})

        self._world.list_in_pages(inventory.keys, "object", _LIBRARY_PAGE, seconds_of)
        return inventory
