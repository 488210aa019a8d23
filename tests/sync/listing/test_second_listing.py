"""Only a whole listing shows that a key was deleted."""

from support.world import World

from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.listing.second_listing import refresh_differing_keys

MISSING = ReportedKey(reference="0x01", label="on one HSM", coverage="inconsistent")
DELETED = ReportedKey(reference="0x02", label="being deleted", coverage="inconsistent")


class SessionWithBlindFilter:
    """A filter is answered by an HSM that lacks the key."""

    def keys(self, only=None):
        if only:
            return (), 0
        return (MISSING,), 1


def test_a_key_that_the_filter_does_not_find_is_not_taken_for_deleted():
    assert refresh_differing_keys(SessionWithBlindFilter(), (MISSING, DELETED), 2, World().hsmctl()) == ([MISSING], 1)
