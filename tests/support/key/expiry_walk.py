"""A seeded walk through the months in which a cluster's certificates end, with `status` asked after each step.

The walk knows which certificates are in use. One that is about to end must raise an alarm, and no other that is in use
may. Every alarm must end by its printed step, and OpenSSL must verify afterwards what it verified before.
"""

import re
from collections import Counter
from dataclasses import dataclass, replace
from datetime import timedelta
from pathlib import Path
from random import Random

from cryptography import x509
from support.integration.service_world import ServiceWorld
from support.judges import is_certificate_valid
from support.key.holders import Holder
from support.key.outside_ca import as_pem
from support.world import CLUSTER, aws_context

_BACKDATING = timedelta(days=100)
"""What `Holder` takes from the start of a certificate."""


@dataclass
class Planted:
    holder: Holder
    issuer: Holder | None
    days: int
    certificate: x509.Certificate
    is_in_use: bool = True


class ExpiryWalk:
    def __init__(self, world: ServiceWorld, seed: int) -> None:
        world.as_cloudhsm()
        (token,) = world.context.tokens
        world.context = replace(aws_context(), tokens=(token,), user=token.user, password=token.password)
        self.world = world
        self.outcomes = Counter[str]()
        self._random = Random(seed)
        self._planted: dict[str, Planted] = {}
        self._roots: list[x509.Certificate] = []
        self._first = Holder("CN=First")

    def run(self, waits: int) -> Counter[str]:
        self._plant("first", self._first, None, 4000)
        self._roots.append(self._planted["first"].certificate)
        events = [self._second_root, self._outside_roots, self._one_subject, self._change_key, self._short_life]
        steps = [*events, *[self._wait] * (waits // 3)]
        self._random.shuffle(steps)
        for step in (*steps, *[self._wait] * (waits - waits // 3)):
            step()
            self._ask_status()
        return self.outcomes

    # The steps

    def _wait(self) -> None:
        self.world.clock.sleep(timedelta(days=self._random.randint(8, 14), hours=1).total_seconds())

    def _second_root(self) -> None:
        """Each root certifies the other, and both keys are on the token."""
        second = Holder("CN=Second")
        self._plant("second", second, None, 7000)
        self._roots.append(self._planted["second"].certificate)
        self._plant("second-cross", second, self._first, 100, key="second")
        self._plant("first-cross", self._first, second, 5000, key="first")
        self._plant("device", Holder("CN=device", ca=False), second, 1000)

    def _outside_roots(self) -> None:
        """One key comes with the root of an outside CA, and another with a cross-certificate of that root."""
        older = Holder("CN=Older")
        newer = Holder("CN=Newer")
        self._roots += [self._certificate(root, None, 4000) for root in (older, newer)]
        tops = [self._roots[-1], self._certificate(newer, older, 2000)]
        self._random.shuffle(tops)
        self._plant("apps", Holder("CN=apps", ca=False), newer, 1000, chain=tops[:1])
        said = self._plant("tools", Holder("CN=tools", ca=False), newer, 1000, chain=tops[1:])
        self._follow(re.search(r"to leave one, run: hsmctl (.*)", said)[1], "namesake deleted")

    def _one_subject(self) -> None:
        for label, days in (("drivers", 60), ("installers", 1000)):
            self._plant(label, Holder("CN=Example Ltd", ca=False), self._first, days)

    def _change_key(self) -> None:
        for label, days in (("former", 70), ("present", 1000)):
            self._plant(label, Holder("CN=Releases", ca=False), self._first, days)
        self._planted["former"].is_in_use = False

    def _short_life(self) -> None:
        self._plant("site", Holder("CN=site", ca=False), self._first, 45)

    # The operator

    def _ask_status(self) -> None:
        alarms = self._alarms()
        in_use = {label: planted for label, planted in self._planted.items() if planted.is_in_use}
        about_to_end = {label for label, planted in in_use.items() if self._is_about_to_end(planted)}
        assert alarms.keys() & in_use.keys() == about_to_end
        self.outcomes["asked"] += 1
        for label, alarm in alarms.items():
            assert alarm["severity"] == "warning", alarm
            if planted := in_use.get(label):
                planted.certificate = self._certificate(planted.holder, planted.issuer, planted.days)
                Path("renewed.pem").write_bytes(as_pem([planted.certificate]))
                renewal = re.search(r"hsmctl (key cert import .*)", alarm["suggestion"])[1]
                self._follow(renewal.replace("FILE", "renewed.pem"), f"{label} renewed")
            else:
                steps = re.findall(
                    r"key delete .*?(?= or dismiss)|sync dismiss .*?--reason unused", alarm["suggestion"]
                )
                self._follow(self._random.choice(steps), f"{label} retired")
        assert not (alarms and self._alarms())

    def _follow(self, line: str, outcome: str) -> None:
        before = self._verdicts()
        self.world.do(f"{line} --confirm {CLUSTER[-6:]}" if line.startswith("key delete") else line)
        assert before <= self._verdicts(), line
        self.outcomes[outcome] += 1

    def _plant(self, label, holder, issuer, days, *, key="", chain=()) -> str:
        """Store a certificate with its key, or for the stored `key`, and return what the import said."""
        certificate = self._certificate(holder, issuer, days)
        self._planted[label] = Planted(holder, issuer, days, certificate)
        Path("new.pem").write_bytes(holder.key_pem + as_pem([certificate, *chain]))
        verb = f"cert import --key {key}" if key else "import --for sign"
        return self.world.do(f"key {verb} new.pem --label {label}").err

    def _certificate(self, holder: Holder, issuer: Holder | None, days: int) -> x509.Certificate:
        return holder.certificate(issuer, days=days - _BACKDATING.days, now=self.world.clock.now() + _BACKDATING)

    # The judges

    def _alarms(self) -> dict[str, dict]:
        (row,) = self.world.run("status", "-o", "json").document["data"]["clusters"]
        stored = (finding for finding in row["findings"] if (finding["about"] or "").startswith("stored "))
        return {finding["about"].removeprefix("stored "): finding for finding in stored}

    def _is_about_to_end(self, planted: Planted) -> bool:
        days_left = (planted.certificate.not_valid_after_utc - self.world.clock.now()) / timedelta(days=1)
        return days_left <= min(30, planted.days / 3)

    def _verdicts(self) -> set[tuple[str, int]]:
        """Say under which roots the stored certificates of the keys in use verify."""
        objects = self.world.real["alpha"].objects.find({"class": 1})
        stored = {key.identity.label.decode(): x509.load_der_x509_certificate(key.der) for key in objects}
        # Clients take no root from the token, and OpenSSL would stop at one.
        Path("others.pem").write_bytes(as_pem([other for other in stored.values() if other not in self._roots]))
        how = f"-attime {self.world.clock.now().timestamp():.0f} -untrusted others.pem"
        leaves = [label for label, planted in self._planted.items() if planted.is_in_use and not planted.holder.is_ca]
        verdicts = set()
        for label in leaves:
            Path("judged.pem").write_bytes(as_pem([stored[label]]))
            for number, root in enumerate(self._roots):
                Path("trusted.pem").write_bytes(as_pem([root]))
                if is_certificate_valid("judged.pem", "trusted.pem", how):
                    verdicts.add((label, number))
        assert {label for label, _ in verdicts} == set(leaves)
        return verdicts
