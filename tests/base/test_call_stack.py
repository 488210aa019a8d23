"""With room on the stack, no depth of calls makes the interpreter map memory again and again."""

import resource
from concurrent.futures import ThreadPoolExecutor

from hsmctl.base.call_stack import with_stack_room

CALLS = 1_000


def descend(depth):
    return depth and descend(depth - 1)


@with_stack_room
def page_faults():
    before = resource.getrusage(resource.RUSAGE_THREAD).ru_minflt
    for _ in range(CALLS):
        descend(500)
    return resource.getrusage(resource.RUSAGE_THREAD).ru_minflt - before


def test_deep_calls_reuse_their_memory():
    with ThreadPoolExecutor(1) as new_stack:
        assert new_stack.submit(page_faults).result() < CALLS
