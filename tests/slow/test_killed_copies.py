"""A `key copy` that is killed after any call of a token leaves nothing behind and touches nothing else.

The copy is between two SoftHSM tokens, or one and an HSM of the lab. Both hold other keys, one of which looks like a
transport key. After each kill the next run finishes the copy, and every token holds what it held, and the copy.
"""

import math
import os
from collections.abc import Mapping, Sequence

import pytest
from support.forked_runs import own_folder, own_lab, preload, start
from support.key.killed_copies import KINDS, STRANGER, Copies, main

pytestmark = [pytest.mark.slow, pytest.mark.release(share=0.25)]
NO_AWS = {f"AWS_ENDPOINT_URL_{service}": "http://127.0.0.1:1" for service in ("CLOUDHSM_V2", "KMS", "S3", "STS")}
NO_AWS["AWS_EC2_METADATA_DISABLED"] = "true"


def forked(words: Sequence[str], calls: int, environ: Mapping[str, str]) -> tuple[int, str, str]:
    def work() -> int:
        # The context of the two tokens has no AWS account, and hsmctl refuses a local AWS_ENDPOINT_URL for it.
        os.environ.clear()
        os.environ.update({name: value for name, value in environ.items() if not name.startswith("AWS_")}, **NO_AWS)
        return main(calls, list(words))

    preload()
    ended = start(work)()
    return ended.code, ended.out, ended.err


class LabCopies(Copies):
    """Copies between a token and the first of the two HSMs of a lab's cluster."""

    words = ("--context", "lab")

    def prepare(self) -> None:
        with (self.folder / "lab" / "context.toml").open("a") as context:
            context.write(self.tokens.replace("context.two", "context.lab"))
        self.hsms = self.hsmctl("hsm", "list", *self.words, "-o", "name").split()
        (cluster,) = self.hsmctl("cluster", "list", *self.words, "-o", "name").split()
        self.generate(self.hsms[0], KINDS["aes"], STRANGER)
        self.ends(cluster[-6:])

    def ends(self, _: str) -> None:
        self.source, self.target, self.confirmed = self.hsms[0], "beta", "beta"

    def places(self) -> dict[str, tuple[str, ...]]:
        hsms = getattr(self, "hsms", [])
        return {**super().places(), **{name: (*self.words, "--on", name) for name in hsms}}


class IntoLab(LabCopies):
    """The other way."""

    def ends(self, confirmed: str) -> None:
        self.source, self.target, self.confirmed = "alpha", self.hsms[0], confirmed

    def copied_to(self) -> tuple[str, ...]:
        return tuple(self.hsms)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("way", [Copies, LabCopies, IntoLab], ids=["tokens", "from-lab", "to-lab"])
def test_a_killed_copy_is_finished_by_the_next_run(way: type[Copies], kind: str, scale: float) -> None:
    with own_folder() if way is Copies else own_lab("--hsms 2 --seed-keys 6") as folder:
        copies = way(folder, kind, run=forked)
        for call in range(1, 201, math.ceil(1 / scale)):
            if not copies.killed(call):
                break
            copies.listed()  # the tokens can be listed before the copy is finished
            copies.finished()
            copies.forget()
        assert call > 1, "no copy was killed"
