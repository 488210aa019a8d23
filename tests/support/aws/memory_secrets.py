"""Secrets Manager and Parameter Store in memory, as boto3's clients show them."""

from botocore.exceptions import ClientError


def refusal(code: str) -> ClientError:
    return ClientError({"Error": {"Code": code, "Message": code}, "ResponseMetadata": {"HTTPStatusCode": 400}}, "")


class MemorySecrets:
    """One client for both services."""

    def __init__(self) -> None:
        self.secrets: dict[str, dict[str, str]] = {}
        """The values of each secret by stage; a value is also the id of its version."""
        self.parameters: dict[str, str] = {}
        self.keys: dict[str, str] = {}
        """The KMS key of each parameter."""
        self.advanced: set[str] = set()
        """The parameters in the advanced tier."""
        self.denied: set[str] = set()
        """The operations that IAM refuses, among those that create a secret or describe a secret or parameter."""
        self.denies_copies = False
        """Whether IAM has the policy that 0.1.0-3 printed."""
        self._earlier: dict[str, list[str]] = {}
        self.error: str | None = None
        self.lag = 0
        """How many reads do not show what was just stored."""
        self._hidden = 0

    def get_secret_value(self, **request: str) -> dict[str, str]:
        value = self.secrets.get(request["SecretId"], {}).get(request.get("VersionStage", "AWSCURRENT"))
        return dict.fromkeys(("SecretString", "VersionId"), self._shown(value, "ResourceNotFoundException"))

    def describe_secret(self, **request: str) -> dict[str, str]:
        if "DescribeSecret" in self.denied:
            raise refusal("AccessDeniedException")
        if request["SecretId"] not in self.secrets:
            raise refusal("ResourceNotFoundException")
        return {"Name": request["SecretId"]}

    def create_secret(self, **request: str) -> dict[str, str]:
        if "CreateSecret" in self.denied:
            raise refusal("AccessDeniedException")
        if request["Name"] in self.secrets:
            raise refusal("ResourceExistsException")
        self.secrets[request["Name"]], self._hidden = {"AWSCURRENT": request["SecretString"]}, self.lag
        return {"Name": request["Name"]}

    def put_secret_value(self, **request) -> dict[str, str]:
        if request["SecretId"] not in self.secrets:
            raise refusal("ResourceNotFoundException")
        self.secrets[request["SecretId"]][request.get("VersionStages", ["AWSCURRENT"])[0]] = request["SecretString"]
        return {"Name": request["SecretId"]}

    def update_secret_version_stage(self, **request: str) -> dict[str, str]:
        stages = self.secrets[request["SecretId"]]
        if "RemoveFromVersionId" in request:
            assert stages.pop(request["VersionStage"]) == request["RemoveFromVersionId"]
        elif len(stages) >= 20:
            raise refusal("LimitExceededException")
        else:
            stages[request["VersionStage"]] = request["MoveToVersionId"]
        return {"Name": request["SecretId"]}

    def get_parameter(self, **request: str) -> dict[str, dict[str, str]]:
        name, _, version = request["Name"].partition(":") if request["Name"][0] == "/" else (request["Name"], "", "")
        if self.denies_copies and ".replaced-" in name:
            raise refusal("AccessDeniedException")
        versions = [*self._earlier.get(name, ()), self.parameters.get(name)]
        value = versions[int(version or 0) - 1]
        return {"Parameter": {"Value": self._shown(value, "ParameterNotFound"), "Version": len(versions)}}

    def put_parameter(self, **request: str) -> dict[str, int]:
        assert request["Type"] == "SecureString"
        if request["Name"] in self.parameters and not request.get("Overwrite"):
            raise refusal("ParameterAlreadyExists")
        if request.get("Tier") == "Advanced":
            self.advanced.add(request["Name"])
        elif request["Name"] in self.advanced:
            raise refusal("ValidationException")
        if request["Name"] in self.parameters:
            self._earlier.setdefault(request["Name"], []).append(self.parameters[request["Name"]])
        self.parameters[request["Name"]], self._hidden = request["Value"], self.lag
        self.keys[request["Name"]] = request.get("KeyId", "alias/aws/ssm")
        return {"Version": 1}

    def get_parameter_history(self, **request) -> dict:
        if "GetParameterHistory" in self.denied:
            raise refusal("AccessDeniedException")
        if "NextToken" not in request:
            return {"Parameters": [{"Version": 1, "KeyId": "alias/earlier"}], "NextToken": "2"}
        return {"Parameters": [{"Version": 2, **self._description(request["Name"])}]}

    def describe_parameters(self, **request) -> dict:
        if "DescribeParameters" in self.denied:
            raise refusal("AccessDeniedException")
        (name,) = request["ParameterFilters"][0]["Values"]
        return {"Parameters": [self._description(name)]}

    def delete_parameter(self, **request: str) -> None:
        if self.parameters.pop(request["Name"], None) is None:
            raise refusal("ParameterNotFound")

    def _description(self, name: str) -> dict[str, str]:
        tier = "Advanced" if name in self.advanced else "Standard"
        return {"KeyId": self.keys.get(name, "alias/aws/ssm"), "Tier": tier}

    def _shown(self, value: str | None, missing: str) -> str:
        self._hidden -= 1
        if self.error or value is None or self._hidden >= 0:
            raise refusal(self.error or missing)
        return value
