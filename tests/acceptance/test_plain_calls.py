"""What scripts/acceptance does in place of hsmctl buys only what is missing, and spares other clusters."""

import pytest
from botocore.exceptions import ClientError, ConnectionClosedError, EndpointConnectionError
from support.acceptance.made_up import refusal

from acceptance_run import change_steps, check_steps, plain_aws, plain_host
from acceptance_run.errors import ConnectionLost, StepFailed, StepSkipped
from acceptance_run.findings import Verdict
from acceptance_run.programs import Ended

NO_ANSWER = ConnectionClosedError(endpoint_url="http://127.0.0.1:1")


def raising(error):
    def effect(_):
        raise error

    return effect


def hsm_ids(trial):
    return [hsm["HsmId"] for hsm in trial.hsms()]


def test_a_replacement_buys_before_it_deletes_and_only_once(trial):
    change_steps.replace_hsm_plainly(trial)
    change_steps.replace_hsm_plainly(trial)
    assert trial.account.sent == ["create_hsm", "delete_hsm"]
    assert [hsm["AvailabilityZone"] for hsm in trial.hsms()] == ["b", "a"]


def test_a_replacement_uses_the_hsm_that_hsmctl_has_bought(trial):
    trial.account.call("create_hsm", AvailabilityZone="a")
    change_steps.replace_hsm_plainly(trial)
    assert hsm_ids(trial) == ["hsm-1", "hsm-2"]


def test_hsmctl_does_not_begin_a_second_replacement(trial):
    trial.account.call("create_hsm", AvailabilityZone="a")
    with pytest.raises(StepSkipped, match="another HSM"):
        change_steps.replace_hsm(trial)


def test_nothing_is_bought_or_deleted_without_room(trial):
    hsms = [{"HsmId": "other", "State": "ACTIVE"}] * 3
    trial.account.all_clusters.append({"ClusterId": "other", "State": "ACTIVE", "Hsms": hsms})
    with pytest.raises(StepSkipped, match="none for a repair"):
        change_steps.replace_hsm_plainly(trial)
    assert trial.account.sent == []


def test_what_is_already_bought_needs_no_room(trial):
    hsms = [{"HsmId": "other", "State": "ACTIVE"}] * 4
    trial.account.all_clusters.append({"ClusterId": "other", "State": "ACTIVE", "Hsms": hsms})
    plain_aws.scale(trial, 2)
    trial.require_room(hsms=2)
    assert trial.account.sent == []


def test_the_old_hsm_stays_if_aws_cannot_create_the_new_one(trial):
    trial.account.after_order = lambda _: trial.account.cluster["Hsms"][-1].update(State="DEGRADED")
    with pytest.raises(StepFailed, match="could not create"):
        change_steps.replace_hsm_plainly(trial)
    assert trial.account.sent == ["create_hsm"]


def refuse_zone_a(trial, code):
    def refuse(request):
        if request["AvailabilityZone"] == "a":
            raise refusal(code)

    trial.account.before_order = refuse


@pytest.mark.parametrize("code", ["CloudHsmInvalidRequestException", "CloudHsmServiceException"])
def test_an_az_that_aws_refuses_is_left_for_the_other(trial, code):
    refuse_zone_a(trial, code)
    change_steps.replace_hsm_plainly(trial)
    assert [hsm["AvailabilityZone"] for hsm in trial.hsms()] == ["b", "b"]
    assert trial.seen["order_refused_with"] == code


@pytest.mark.parametrize("code", ["ThrottlingException", "CloudHsmAccessDeniedException"])
def test_an_outage_or_a_denial_says_nothing_about_the_az(trial, code):
    refuse_zone_a(trial, code)
    with pytest.raises(ClientError):
        change_steps.replace_hsm_plainly(trial)
    assert trial.account.sent == []


def test_a_full_az_says_nothing_about_its_old_address(trial):
    change_steps.park_plainly(trial)
    refuse_zone_a(trial, "CloudHsmServiceException")
    change_steps.bring_back_plainly(trial)
    assert trial.findings.decisive("old-address").verdict is Verdict.NOT_TESTED


@pytest.mark.parametrize("error", [NO_ANSWER, refusal("CloudHsmInternalFailureException", 500)])
def test_a_lost_answer_is_looked_up_even_through_an_outage(trial, time, error):
    def lose_the_answer(_):
        trial.account.down_until = time.now + 600
        raise error

    trial.account.after_order = lose_the_answer
    plain_aws.scale(trial, 3)
    assert trial.account.sent == ["create_hsm"]


def test_a_lost_order_is_looked_for_for_two_minutes(trial, time):
    trial.account.before_order = raising(NO_ANSWER)
    with pytest.raises(ConnectionLost):
        plain_aws.scale(trial, 3)
    assert time.now >= 120


def test_an_order_that_was_never_sent_is_not_looked_for(trial, time):
    trial.account.before_order = raising(EndpointConnectionError(endpoint_url="http://127.0.0.1:1"))
    with pytest.raises(EndpointConnectionError):
        plain_aws.scale(trial, 3)
    assert time.now == 0


def test_a_retry_restores_no_second_cluster(trial):
    plain_aws.order_cluster(trial, SourceBackupId="backup-1")
    change_steps.restore_without_hsm(trial)
    assert trial.account.sent == ["create_cluster", "delete_cluster"]


@pytest.fixture
def unactivated(trial):
    """A run whose cluster is INITIALIZED and parked."""
    trial.account.cluster["State"] = "INITIALIZED"
    change_steps.park_plainly(trial)
    trial.account.sent.clear()
    return trial


def bring_back_in_vain(trial, why="not activated"):
    with pytest.raises(StepSkipped, match=why):
        change_steps.bring_back_plainly(trial)


def test_a_new_cluster_tests_the_old_address_if_the_first_gets_no_hsm(unactivated):
    bring_back_in_vain(unactivated)
    assert unactivated.findings.decisive("old-address").verdict is Verdict.CONFIRMED
    assert unactivated.hsms() == []


def test_the_new_cluster_and_its_hsm_are_bought_once(unactivated):
    bring_back_in_vain(unactivated)
    bring_back_in_vain(unactivated)
    assert unactivated.account.sent == ["create_cluster", "create_hsm"]


def test_no_new_cluster_is_bought_without_an_old_address(unactivated):
    unactivated.parked_hsms = []
    bring_back_in_vain(unactivated)
    assert unactivated.account.sent == []


def test_no_new_cluster_is_bought_without_room(unactivated):
    unactivated.account.all_clusters += [{"ClusterId": name, "State": "ACTIVE"} for name in "abc"]
    bring_back_in_vain(unactivated, "4 of 4 clusters")
    assert unactivated.account.sent == []


def test_a_refusal_for_a_new_cluster_says_nothing_about_the_old_address(unactivated):
    def refuse_an_address(request):
        if "IpAddress" in request:
            raise refusal()

    unactivated.account.before_order = refuse_an_address
    bring_back_in_vain(unactivated)
    assert unactivated.findings.decisive("old-address").verdict is Verdict.NOT_TESTED


@pytest.mark.parametrize("change", [{"State": "DEGRADED"}, {"EniIp": "127.0.0.99"}])
def test_only_a_working_hsm_at_the_old_address_confirms_it(unactivated, change):
    account = unactivated.account
    account.after_order = lambda _: [hsm.update(change) for hsm in account.all_clusters[1]["Hsms"]]
    bring_back_in_vain(unactivated)
    assert unactivated.findings.decisive("old-address").verdict is Verdict.NOT_TESTED


def test_the_new_cluster_makes_room_for_a_restored_one(unactivated):
    bring_back_in_vain(unactivated)
    unactivated.account.sent.clear()
    change_steps.restore_without_hsm(unactivated)
    assert unactivated.account.sent == ["delete_hsm", "delete_cluster", "create_cluster", "delete_cluster"]


def give_the_host_another_ca(trial):
    trial.host.entries = [{"servers": [{"hostname": "127.0.0.9"}], "hsm_ca_file": "customerCA.crt"}]
    trial.host.ca = "another CA"


def give_the_host_another_id(trial):
    trial.host.entries = [{"cluster_id": "cluster-other", "hsm_ca_file": "customerCA.crt"}]


def activate(trial):
    trial.account.cluster["State"] = "INITIALIZED"
    plain_host.activate(trial)


def set_up_host(trial):
    trial.account.cluster["SecurityGroup"] = "sg-1"
    plain_host.set_up_host(trial)


@pytest.mark.parametrize("give_away", [give_the_host_another_ca, give_the_host_another_id])
@pytest.mark.parametrize(
    "work", [set_up_host, activate, plain_host.create_user, check_steps.set_retry_mode, change_steps.test_restore]
)
def test_a_host_of_another_cluster_is_not_touched(trial, give_away, work):
    give_away(trial)
    with pytest.raises(StepSkipped, match="another cluster"):
        work(trial)
    assert trial.host.changes == []


def test_hsms_are_replaced_without_a_host_that_serves_another_cluster(trial):
    give_the_host_another_ca(trial)
    change_steps.replace_hsm_plainly(trial)
    assert hsm_ids(trial) == ["hsm-1", "hsm-2"]
    assert trial.host.changes == []


def test_an_existing_user_is_found_under_any_member(trial):
    trial.host.answer = lambda line, pin: {"error_code": 0, "data": {"users": [{"user-name": "acceptance"}]}}
    plain_host.create_user(trial)
    assert trial.host.changes == []


def test_a_refused_first_login_is_not_tried_again(trial):
    pins = []
    trial.host.answer = lambda line, pin: pins.append(pin) or {"error_code": 1, "data": "The HSM said no"}
    with pytest.raises(StepFailed):
        trial.cli("key list")
    with pytest.raises(StepSkipped):
        trial.cli("key list")
    assert len(pins) == 1


def test_a_password_that_no_longer_works_is_not_tried_again(trial):
    trial.cli("key list")
    trial.host.answer = lambda line, pin: {"error_code": 1, "data": "Incorrect authentication credentials"}
    with pytest.raises(StepFailed):
        trial.cli("key list")
    with pytest.raises(StepSkipped):
        trial.cli("key list")


@pytest.mark.parametrize(("has_logged_in", "message"), [(True, "Key not found"), (False, "The connection was lost")])
def test_another_refusal_does_not_end_the_logins(trial, has_logged_in, message):
    trial.has_logged_in = has_logged_in
    answers = [{"error_code": 0, "data": "listed"}, {"error_code": 1, "data": message}]
    trial.host.answer = lambda line, pin: answers.pop()
    with pytest.raises(StepFailed):
        trial.cli("key list")
    assert trial.cli("key list") == "listed"


def test_a_change_is_made_but_does_not_pass_if_the_keys_cannot_be_listed(trial):
    trial.host.answer = lambda line, pin: {"error_code": 0, "data": {"keys": []}}
    trial.programs.answer = lambda line: change_steps.replace_hsm_plainly(trial) or Ended(0, b"", "")
    with pytest.raises(StepSkipped, match="cannot list the keys"):
        change_steps.replace_hsm(trial)
    assert trial.programs.lines[0].startswith("hsm replace hsm-0")
