"""Ways to make an assumption false on the account that the lab lends to scripts/acceptance."""

import base64
import json
import shutil
import ssl

from support.acceptance.aws_proxy import error_reply, json_reply


def copy_program(account, name):
    """Return the path of a program on the spare host, and that of a copy."""
    program = account.lab.installation("app1").root / "bin" / name
    return program, shutil.copy(program, program.with_name(f"original-{name}"))


def cli_behaves(**settings):
    return lambda account: (account.config_folder() / "lab.json").write_text(json.dumps(settings))


def aws_answers(action, answer):
    def arrange(account):
        account.proxy.answer = lambda request: answer(request) if request.action == action else None

    return arrange


def clusters_show(change):
    def answer(request):
        document = json.loads(request.ask_lab()[2])
        for cluster in document["Clusters"]:
            change(cluster)
        return json_reply(document)

    return aws_answers("cloudhsm:DescribeClusters", answer)


def without_cluster_ids(request):
    status, content_type, body = request.ask_lab()
    return status, content_type, body.replace(b"cluster-", b"hidden-")


def refuse_an_address(request):
    if b"IpAddress" in request.body:
        return error_reply("CloudHsmInvalidRequestException", "The IP address is not available.")
    return None


def degraded_if_restored_and_empty(cluster):
    if cluster.get("SourceBackupId") and not cluster["Hsms"] and cluster["State"] == "ACTIVE":
        cluster["State"] = "DEGRADED"


def with_another_signature(cluster):
    certificates = cluster.get("Certificates", {})
    if pem := certificates.get("ManufacturerHardwareCertificate"):
        der = base64.b64decode("".join(pem.strip().splitlines()[1:-1]))
        certificates["ManufacturerHardwareCertificate"] = ssl.DER_cert_to_PEM_cert(der[:-1] + bytes([der[-1] ^ 1]))


def other_words_for_a_wrong_password(account):
    cli, original = copy_program(account, "cloudhsm-cli")
    cli.write_text(f"""#!/bin/sh
[ -n "$CLOUDHSM_PIN" ] && [ "$*" = "key list" ] || exec {original} "$@"
{original} "$@" | sed 's/Login failed: Incorrect authentication credentials/The HSM said no/'
""")


def single_commands_take_no_login(account):
    cli, original = copy_program(account, "cloudhsm-cli")
    cli.write_text(f'#!/bin/sh\nunset CLOUDHSM_PIN CLOUDHSM_ROLE\nexec {original} "$@"\n')


def retries_have_another_setting(account):
    tool, original = copy_program(account, "configure-cli")
    configuration = account.config_folder() / "cloudhsm-cli.cfg"
    tool.write_text(f'#!/bin/sh\n{original} "$@" && sed -i s/retry_mode/retry_policy/ {configuration}\n')


def without_filter(request):
    return request.ask_lab(json.dumps(json.loads(request.body) | {"filterPattern": ""}).encode())


FALSE_ON_THE_LAB = {
    "permissions": aws_answers("cloudtrail:LookupEvents", lambda _: error_reply("AccessDeniedException")),
    "audit-search": aws_answers("logs:FilterLogEvents", without_filter),
    "cli-interactive": cli_behaves(interactive="gives-up"),
    "cli-single": single_commands_take_no_login,
    "cli-config": cli_behaves(fixed_configuration=True),
    "retry-mode": retries_have_another_setting,
    "hardware-chain": clusters_show(with_another_signature),
    "old-address": aws_answers("cloudhsm:CreateHsm", refuse_an_address),
    "hsm-info": cli_behaves(members_missing="list"),
    "each-hsm": cli_behaves(members_missing="fail"),
    "login-refusal": other_words_for_a_wrong_password,
    "restored-cluster": clusters_show(degraded_if_restored_and_empty),
    "cloudtrail": aws_answers("cloudtrail:LookupEvents", without_cluster_ids),
    "quotas": aws_answers("servicequotas:ListServiceQuotas", lambda _: json_reply({"Quotas": []})),
}
