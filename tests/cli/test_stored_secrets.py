"""The stored passwords that `doctor` tries to read."""

from dataclasses import replace

from support.world import World, aws_context, three_hsms

from hsmctl.base.secret import Source, SourceKind
from hsmctl.password.stored_secrets import StoredSecrets


def test_a_source_that_checks_need_is_required_although_another_user_shares_it(tmp_path):
    source = Source(SourceKind.FILE, (str(tmp_path / "password"),))
    context = replace(aws_context(), crypto_users=("payments",), passwords={"payments": source, "admin": source})
    (secret,) = World().hsmctl(context).use(StoredSecrets).read_all([three_hsms()])
    assert not secret.is_for_changes
