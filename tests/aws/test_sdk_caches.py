"""Sessions with the shared caches have the models that botocore's own have."""

import pytest
from botocore.session import Session

from hsmctl.aws.sdk_caches import with_shared_caches


@pytest.mark.parametrize("kind", ["service-2", "endpoint-rule-set-1", "paginators-1"])
def test_a_model_is_the_same(kind):
    ours, theirs = (each.get_component("data_loader") for each in (with_shared_caches(Session()), Session()))
    assert ours.load_service_model("cloudhsmv2", kind) == theirs.load_service_model("cloudhsmv2", kind)


def test_aws_data_path_is_searched(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_DATA_PATH", str(tmp_path))
    assert str(tmp_path) in with_shared_caches(Session()).get_component("data_loader").search_paths
