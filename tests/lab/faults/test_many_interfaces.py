"""In an account with very many network interfaces, EC2 answers a search through all of them only in pages."""

from types import SimpleNamespace
from urllib.parse import urlencode

import pytest

from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse
from hsmctl.lab.faults.interfaces import ManyInterfaces

pytestmark = pytest.mark.extended

ROWS = AwsResponse(body=b"rows", content_type="text/xml")


def describe(filter_name, *, is_active=True, **parameters):
    active = SimpleNamespace(of=lambda _: is_active)
    form = {"Action": "DescribeNetworkInterfaces", "Filter.1.Name": filter_name, "Filter.1.Value.1": "x", **parameters}
    call = AwsRequest(access_key_id="", region="us-east-1", service="ec2", headers={}, body=urlencode(form).encode())
    return ManyInterfaces(lambda _: ROWS, active).answer(call)


def test_a_search_without_pages_is_refused():
    with pytest.raises(AwsError):
        describe("network-interface-id")


def test_it_is_answered_without_the_fault():
    assert describe("network-interface-id", is_active=False) == ROWS


def test_an_indexed_filter_needs_no_pages():
    assert describe("subnet-id") == ROWS


def test_the_first_page_has_only_a_token():
    assert b"<nextToken>second</nextToken>" in describe("network-interface-id", MaxResults=1000).body


def test_the_second_page_has_the_rows():
    assert describe("network-interface-id", MaxResults=1000, NextToken="second") == ROWS
