"""The environment of a module's process gets the setting of malloc, unless the operator has made one."""

from hsmctl.agent.allocator import with_malloc_cache


def test_the_setting_is_added_and_never_replaces_one():
    assert with_malloc_cache({"A": "b"}) == {"A": "b", "GLIBC_TUNABLES": "glibc.malloc.tcache_count=127"}
    assert with_malloc_cache({"GLIBC_TUNABLES": ""}) == {"GLIBC_TUNABLES": ""}
