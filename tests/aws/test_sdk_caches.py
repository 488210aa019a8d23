"""Sessions with the shared caches load each model once, from where botocore looks."""

from botocore.session import Session

from hsmctl.aws.sdk_caches import with_shared_caches


def test_sessions_share_one_loader():
    first, second = (with_shared_caches(Session()).get_component("data_loader") for _ in range(2))
    assert first is second


def test_aws_data_path_is_searched(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_DATA_PATH", str(tmp_path))
    assert str(tmp_path) in with_shared_caches(Session()).get_component("data_loader").search_paths
