"""Reads and writes HSM users' passwords in Secrets Manager and in Systems Manager's Parameter Store.

Logins read a password here, and commands that create users or change passwords save one. A new password is first saved
as *pending*, so that a crash cannot lose it while the HSMs are changed, and the replaced one can be kept. These extra
values are addressed by a suffix: in Parameter Store it extends the name, and in Secrets Manager it selects a staging
label.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from hsmctl.aws.control_plane import pages
from hsmctl.aws.denials import overriding_policy
from hsmctl.aws.errors import DENIED, IamDenial, aws_errors
from hsmctl.aws.secret_formats import password_in, with_password
from hsmctl.base.command import AwsCommand, Command
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.secret import PENDING_SUFFIX, Secret, Source, SourceKind, aws_source
from hsmctl.base.secret_names import without_version

if TYPE_CHECKING:
    from hsmctl.aws.session import Aws

CURRENT = "AWSCURRENT"
PENDING = "AWSPENDING"

_MISSING = ("ResourceNotFoundException", "ParameterNotFound", "InvalidResourceId")
_EXISTS = ("ResourceExistsException", "ParameterAlreadyExists")
_REFUSED = ("InvalidRequestException", "InvalidParameterException", "ValidationException", "LimitExceededException")
_KMS_KEY_ERRORS = ("DecryptionFailure", "EncryptionFailure", "InvalidKeyId")
_KEY_DENIED = re.compile(r"Access to KMS|perform: kms:|Service: (AWSKMS|Kms)")
"""A refusal by the KMS key has the same error code as one by IAM; only AWS's message tells them apart."""
_KEY_FIX = "allow kms:Decrypt on its KMS key, and kms:GenerateDataKey and kms:Encrypt to save; check the key policy too"
_LABEL_OPERATIONS = ("UpdateSecretVersionStage", "PutSecretValue")
_READ_OPERATIONS = ("GetSecretValue", "GetParameter")


class PasswordDenial(IamDenial):
    """IAM does not allow reading the secret or parameter of a password."""

    def __init__(self, what: str, why: str, place: str) -> None:
        super().__init__(what, why, reading_policy_hint([place]))
        self.place = place


def reading_policy_hint(places: Sequence[str]) -> str:
    """Return how to get a policy that reads these passwords, whether or not the context names them yet."""
    command = Command("iam policy", "viewer", cluster=None, options={"--secret": tuple(places)})
    return "add a policy to your role that can read it and cannot change it: " + command


class AwsPassword:
    """One user's password in a secret or a parameter, which is named by its name or ARN."""

    def __init__(self, aws: Aws, source: Source, user: str, *, suffix: str = "", region: str = "") -> None:
        """Prepare the access; nothing is read yet.

        Args:
            source: The location: `kind` is the service, `aws_name` the name or ARN, and `json_field` the field with the
                password if one was chosen.
            user: The HSM user whose password it is; empty for a token without users.
            suffix: Empty for the current password, `.pending` for the next one, or `.replaced-TIME` for an earlier one.
                In Secrets Manager these are the labels AWSCURRENT, AWSPENDING and `replaced-TIME`.
            region: Where a name is looked up, if not in the region of the command.
        """
        self._aws = aws
        self._source = source
        self._user = user
        self._suffix = suffix
        self._other_region = region
        self._pending = suffix == PENDING_SUFFIX
        self._is_parameter = source.kind is SourceKind.PARAMETER
        self._name = source.aws_name + (suffix if self._is_parameter else "")

    @property
    def says(self) -> str:
        """The location as it appears in messages, such as `secret NAME`."""
        if self._is_parameter:
            return f"parameter {self._name}"
        return f"secret {self._name}" + (f" ({self._stage})" if self._suffix else "")

    @property
    def word(self) -> str:
        """The location as it is typed, such as `ssm:NAME#FIELD`."""
        field = self._source.json_field
        return f"{self._source.kind}:{self._name}" + (f"#{field}" if field else "")

    def read_required(self) -> Secret:
        """Return the password as `read` does, but raise UsageError if there is none."""
        if (password := self.read()) is None:
            why = f"it does not exist in {self._region}, or has no value"
            raise UsageError(self.says, why, "correct its name in the context; for another region give its ARN")
        return password

    def read(self) -> Secret | None:
        """Return the password; None if the secret or parameter does not exist or has no value.

        A pending password that equals the current one is None too, because its change is complete.

        Raises UsageError if the value holds no password, or that of another user, and Denied if IAM or KMS refused.
        """
        value, version = self._value_and_version()
        # A rotation can leave its label on the version that has become the current one.
        if value is None or (self._pending and value == self._current._value()):
            return None
        password = password_in(value, self._user, self.says, self._source.json_field)
        password.source = aws_source(self.word)
        password.version = version
        return password

    def exists(self) -> bool:
        """Return whether the secret or parameter exists, without reading the password. Raises Denied."""
        if self._is_parameter:
            # Its tags are the only thing that IAM can allow for one parameter without its value.
            with suppress(Denied):  # a role may be allowed only to read the parameter
                name = without_version(self._name)
                return self._call("ListTagsForResource", ResourceType="Parameter", ResourceId=name) is not None
            return self._call("GetParameter", Name=self._name) is not None
        description = self._call("DescribeSecret", SecretId=self._name)
        return description is not None and "DeletedDate" not in description

    def check_free(self) -> None:
        """Raise an error if the location already has a value, or is a parameter of another account."""
        self._name_to_write()
        if self.read() is not None:
            raise Conflict(self.says, "it already has a value, which hsmctl will not overwrite", "choose another name")

    def put(self, secret: Secret) -> None:
        """Store the password with the user's name, as AWS's samples do, at a location without a value.

        Raises Conflict if the location has a value, and Denied if IAM or KMS refused.
        """
        self.check_free()
        value = with_password(None, self._user, secret, self._source.json_field)
        if self._suffix:
            self.replace(secret)
        elif self._is_parameter:
            self._call("PutParameter", Name=self._name_to_write(), Value=value, Type="SecureString", Overwrite=False)
        elif not self._create_secret(value):
            self.check_free()
            if not self._call("PutSecretValue", SecretId=self._name, SecretString=value):
                raise Conflict(self.says, "it does not exist", "create it first, or give its name instead of an ARN")

    def _create_secret(self, value: str) -> bool:
        """Create the secret, unless it exists. An organization can deny creating one, and have it prepared."""
        if self._name.startswith("arn:"):  # a secret cannot be created by its ARN
            return False
        with suppress(Denied):  # a role may be allowed only to create it
            if self.exists():
                return False
        return bool(self._call("CreateSecret", Name=self._name, SecretString=value))

    def pending(self) -> AwsPassword:
        """Return the location of the user's next password, which is kept there until the HSMs have it."""
        return self.copy(PENDING_SUFFIX)

    def replace(self, secret: Secret) -> None:
        """Store the password in the format of the current one, which applications read, and under its KMS key."""
        value = with_password(self._current._value(), self._user, secret, self._source.json_field)
        if self._is_parameter:
            self._put_parameter(value, overwrite=True)
        else:
            self._call("PutSecretValue", SecretId=self._name, SecretString=value, VersionStages=[self._stage])

    def check_replaceable(self) -> tuple[str, ...]:
        """Raise Denied if IAM hides the KMS key of a parameter. There are no warnings."""
        if self._is_parameter:
            self._parameter_metadata()
        return ()

    def discard(self) -> None:
        """Delete this parameter, or remove this version's staging label. It is used for a pending password."""
        if self._is_parameter:
            self._call("DeleteParameter", Name=self._name_to_write())
        elif version := self._get_secret_version():
            label = {"VersionStage": self._stage, "RemoveFromVersionId": version["VersionId"]}
            self._call("UpdateSecretVersionStage", SecretId=self._name, **label)

    def copy(self, suffix: str) -> AwsPassword:
        """Return the location with this suffix: a parameter beside this one, or a version of the secret.

        Nothing is read or written.
        """
        return AwsPassword(self._aws, self._source, self._user, suffix=self._suffix + suffix)

    def version_suffix(self) -> str:
        """Return the suffix, such as `:3`, by which a parameter's present value can be read after it is replaced.

        Parameter Store keeps old versions as `NAME:VERSION`. A password change relies on that if IAM forbids a copy
        under another name. The result is empty for a secret, and for a pending parameter, whose versions are deleted
        with it.
        """
        if self._suffix or not self._is_parameter:
            return ""
        answer = self._call("GetParameter", Name=self._name)
        if not answer:
            return ""
        return f":{answer['Parameter']['Version']}"

    def keep(self, suffix: str) -> None:
        """Preserve the present value under `suffix`, by copying the parameter or labelling the version.

        Secrets Manager deletes versions that have no label.
        """
        copy = self.copy(suffix)
        if self._is_parameter:
            if value := self._value():
                copy._put_parameter(value, overwrite=False)
        elif version := self._get_secret_version():
            label = {"VersionStage": copy._stage, "MoveToVersionId": version["VersionId"]}
            self._call("UpdateSecretVersionStage", SecretId=self._name, **label)

    def _put_parameter(self, value: str, *, overwrite: bool) -> None:
        """Write the parameter with its KMS key and tier. Without KeyId, AWS overwrites it using aws/ssm."""
        description = self._current._parameter_metadata()
        request = {"Name": self._name_to_write(), "Value": value, "Type": "SecureString", "Overwrite": overwrite}
        if description.get("KeyId"):
            request["KeyId"] = description["KeyId"]
        if description.get("Tier") == "Advanced":
            request["Tier"] = "Advanced"
        self._call("PutParameter", **request)

    def _parameter_metadata(self) -> dict[str, Any]:
        """Return the KMS key and tier of the parameter, which GetParameter does not tell.

        Raises:
            Denied: IAM hides them.
        """
        name = self._name_to_write()
        with suppress(Denied):
            versions = self._list_parameters("GetParameterHistory", Name=name, MaxResults=50)
            return max(versions, key=lambda version: version["Version"], default={})
        with suppress(Denied):
            if description := self._describe_parameter(name):
                return description
        if self._call("GetParameter", Name=self._name) is None:  # there is no KMS key to lose
            return {}
        why = (
            f"the KMS key of {self.says} cannot be read, so a new password would be encrypted with aws/ssm, which "
            "every principal of the account may use"
        )
        raise self._denial("GetParameterHistory", why)

    def _describe_parameter(self, name: str) -> dict[str, Any] | None:
        """Return what AWS lists about a parameter. A name without a folder may have been created with a slash."""
        names = [name] if "/" in name else [name, f"/{name}"]
        filters = [{"Key": "Name", "Option": "Equals", "Values": names}]
        return next(self._list_parameters("DescribeParameters", ParameterFilters=filters), None)

    def _list_parameters(self, operation: str, **request: object) -> Iterator[dict[str, Any]]:
        for page in pages(lambda **token: self._call(operation, **request, **token) or {"Parameters": ()}):
            yield from page["Parameters"]

    def _name_to_write(self) -> str:
        """Return the name of the parameter: AWS reads one by its ARN, but writes and deletes only by name.

        Raises:
            Denied: it is another account's, so that its name would mean a different parameter.
        """
        start, _, path = self._name.partition(":parameter/")
        if not path:
            return self._name
        account = start.rpartition(":")[2]
        if account != self._aws.identity().caller().account:
            why = f"it belongs to account {account}, and other accounts can only read a parameter"
            raise Denied(self.says, why, "use credentials of that account, or save the password elsewhere")
        return f"/{path}"

    def _value(self) -> str | None:
        return self._value_and_version()[0]

    def _value_and_version(self) -> tuple[str | None, str]:
        if self._is_parameter:
            if answer := self._call("GetParameter", Name=self._name, WithDecryption=True):
                return str(answer["Parameter"]["Value"]), str(answer["Parameter"].get("Version", ""))
        elif answer := self._get_secret_version():
            return str(answer.get("SecretString", "")), str(answer.get("VersionId", ""))
        return None, ""

    def _get_secret_version(self) -> Any:  # noqa: ANN401 - boto3's answer
        return self._call("GetSecretValue", SecretId=self._name, VersionStage=self._stage)

    @property
    def _stage(self) -> str:
        """The staging label of the secret's version."""
        if self._pending:
            return PENDING
        return self._suffix.lstrip(".") or CURRENT

    @property
    def _current(self) -> AwsPassword:
        return AwsPassword(self._aws, self._source, self._user)

    @property
    def _region(self) -> str:
        parts = self._name.split(":")
        if parts[0] == "arn" and len(parts) > 5:
            return parts[3]
        return self._other_region or self._aws.plane.region

    def _too_many_labels_hint(self) -> str:
        secret = t"--secret-id {self._name}"
        describe = AwsCommand(t"secretsmanager describe-secret {secret}", region=self._region)
        label = t"--version-stage LABEL --remove-from-version-id ID"
        remove = AwsCommand(t"secretsmanager update-secret-version-stage {secret} {label}", region=self._region)
        return (
            "a secret has at most 20 labels. Move to a new secret with user change-password --sink WHERE, or remove a "
            "label replaced-TIME that is older than every backup: " + describe + ", then " + remove
        )

    def _denial(self, operation: str, why: str) -> IamDenial:
        """Return the error for a denied request, with the policy that would allow it.

        A pending password is read only during a change, so its hint names the policy for saving.
        """
        what = f"{self._source.kind}:{operation} denied"
        if self._other_region:  # only the search for a copy looks there, and it needs no password
            return IamDenial(
                what, why, "this policy lets your role look: " + Command("iam policy", "viewer", cluster=None)
            )
        if operation in _READ_OPERATIONS and not self._pending:
            return PasswordDenial(what, why, f"{self._source.kind}:{self._name}")
        command = Command("iam policy", "viewer", cluster=None, options={"--sink": self._current.word})
        return IamDenial(what, why, "add a policy to your role that can read and save this password: " + command)

    def _call(self, operation: str, **request: object) -> Any:  # noqa: ANN401 - boto3's answer
        """Call an operation of the service, such as `GetParameter`, and return AWS's response.

        Returns None if the secret or parameter does not exist, or if one that is to be created exists already.
        """
        from botocore import xform_name
        from botocore.exceptions import ClientError

        service = str(self._source.kind)
        with aws_errors(f"{service}:{operation}"):
            try:
                return getattr(self._aws.client(service, self._region), xform_name(operation))(**request)
            except ClientError as error:
                code = error.response["Error"]["Code"]
                why = error.response["Error"].get("Message", "").rstrip(".")
                if code in (*_MISSING, *_EXISTS):
                    return None
                if code in DENIED and overriding_policy(why):
                    raise
                if code in _KMS_KEY_ERRORS or _KEY_DENIED.search(why):
                    raise Denied(self.says, why, _KEY_FIX) from error
                if code in DENIED:
                    raise self._denial(operation, why) from error
                if code == "LimitExceededException" and operation in _LABEL_OPERATIONS:
                    raise Conflict(self.says, why, self._too_many_labels_hint()) from error
                if code in _REFUSED:
                    raise Conflict(self.says, why, "check its name, and that it is not being deleted") from error
                raise
