"""The IAM policy of the run: hsmctl's `provisioner`, and what the clean-up needs."""

import json
import subprocess

from acceptance_run.programs import HSMCTL

_CLEAN_UP = {
    "Sid": "AcceptanceCleanUp",
    "Effect": "Allow",
    "Action": [
        "cloudhsm:DeleteBackup",
        "cloudhsm:DeleteCluster",
        "cloudhsm:ListTags",
        "ec2:DeleteSecurityGroup",
        "sts:GetCallerIdentity",
    ],
    "Resource": ["*"],
}
_AS_IN_THE_GUIDE = {"Sid": "AcceptanceTags", "Effect": "Allow", "Action": ["ec2:CreateTags"], "Resource": ["*"]}
"""The policies of AWS's user guide have this action. No documented call needs it, but a denial would end the run."""


def iam_policy(region: str) -> str:
    """Return the policy as JSON, for the partition of the region. The owner's contexts add nothing to it."""
    command = [HSMCTL, "iam", "policy", "provisioner", *(("--region", region) if region else ())]
    printed = subprocess.run(command, env={"HSMCTL_CONFIG": "/dev/null"}, capture_output=True, check=True)
    document = json.loads(printed.stdout)
    document["Statement"] += [_CLEAN_UP, _AS_IN_THE_GUIDE]
    return json.dumps(document, indent=2)
