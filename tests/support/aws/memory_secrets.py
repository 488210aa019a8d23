"""Secrets Manager and Parameter Store in memory, as boto3's clients show them."""

from __future__ import annotations

from botocore.exceptions import ClientError


def refusal(code: str) -> ClientError:
    return ClientError({"Error": {"Code": code, "Message": code}, "ResponseMetadata": {"HTTPStatusCode": 400}}, "")


class MemorySecrets:
    """One client for both services."""

    def __init__(self) -> None:
        self.secrets: dict[str, dict[str, str]] = {}
        """The values of each secret by stage; a value is also the id of its version."""
        self.parameters: dict[str, str] = {}
        self.error: str | None = None
        self.lag = 0
        """How many reads do not show what was just stored."""
        self._hidden = 0

    def get_secret_value(self, **request: str) -> dict[str, str]:
        value = self.secrets.get(request["SecretId"], {}).get(request.get("VersionStage", "AWSCURRENT"))
        return dict.fromkeys(("SecretString", "VersionId"), self._shown(value, "ResourceNotFoundException"))

    def create_secret(self, **request: str) -> dict[str, str]:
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
        assert stages.pop(request["VersionStage"]) == request["RemoveFromVersionId"]
        return {"Name": request["SecretId"]}

    def get_parameter(self, **request: str) -> dict[str, dict[str, str]]:
        return {"Parameter": {"Value": self._shown(self.parameters.get(request["Name"]), "ParameterNotFound")}}

    def put_parameter(self, **request: str) -> dict[str, int]:
        assert request["Type"] == "SecureString"
        if request["Name"] in self.parameters and not request.get("Overwrite"):
            raise refusal("ParameterAlreadyExists")
        self.parameters[request["Name"]], self._hidden = request["Value"], self.lag
        return {"Version": 1}

    def delete_parameter(self, **request: str) -> None:
        del self.parameters[request["Name"]]

    def _shown(self, value: str | None, missing: str) -> str:
        self._hidden -= 1
        if self.error or value is None or self._hidden >= 0:
            raise refusal(self.error or missing)
        return value
