"""Builds the IAM policy statements for the passwords that a context keeps in Secrets Manager or SSM.

`hsmctl iam policy` adds them to the policy for a role, such as viewer or provisioner. Each role gets access to only the
secrets and parameters that it needs. A rotation keeps the pending password and copies of replaced ones in further
parameters, whose names have a suffix, so those get statements too.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from hsmctl.aws.iam_policy import IamStatement, PolicyRole, PolicyScope
from hsmctl.base.secret import PENDING_SUFFIX, REPLACED_SUFFIX, Source, SourceKind
from hsmctl.base.secret_names import without_version
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import every_variant, fill_cluster_name
from hsmctl.host.rules.user import ADMIN_NAME, KMS_USER
from hsmctl.password.same_place import names_of_copies

_ROLES_READING_ALL = (PolicyRole.PROVISIONER, PolicyRole.KMS, PolicyRole.BREAK_GLASS)
_SECRET_READ = ("secretsmanager:GetSecretValue",)
_PARAMETER_READ = ("ssm:GetParameter",)
_SECRET_WRITE = (
    "secretsmanager:CreateSecret",
    "secretsmanager:PutSecretValue",
    "secretsmanager:UpdateSecretVersionStage",
)


def password_statements(
    role: PolicyRole,
    scope: PolicyScope,
    context: Context,
    sinks: Sequence[Source] = (),
    crypto_users: Collection[str] = (),
    readable: Sequence[Source] = (),
) -> Iterator[IamStatement]:
    """Yield the statements that a role needs for the passwords of all of the context's clusters.

    Every role except backup reads the passwords of the context's crypto users. A provisioner reads and saves all
    passwords, break-glass reads all, and the role kms reads all and saves that of kmsuser.

    Args:
        sinks: Further places that the role may read and save to.
        crypto_users: Further crypto users whose passwords the role may read.
        readable: Further places that the role may only read.
    """
    # A name such as `hsm/{cluster}/admin` becomes `hsm/*/admin`, so that the policy covers every cluster.
    cluster_settings = [fill_cluster_name(variant, "*") for variant in every_variant(context)]
    saved_sources = [source for settings in cluster_settings for source in _sources_to_save(role, settings)]
    read_sources = [
        *(source for settings in cluster_settings for source in _sources_to_read(role, settings, crypto_users)),
        *sinks,
        *readable,
    ]

    def arns(kind: SourceKind, sources: Sequence[Source | None], suffix: str = "") -> tuple[str, ...]:
        matching_sources = [source for source in sources if source and source.kind is kind]
        return tuple(sorted({arn + suffix for source in matching_sources for arn in _resource_arns(source, scope)}))

    secret = SourceKind.SECRETS_MANAGER
    parameter = SourceKind.PARAMETER
    written_sources = [*saved_sources, *sinks]
    pending_arns = arns(parameter, written_sources, PENDING_SUFFIX)
    replaced_arns = (
        *arns(parameter, written_sources, f"{REPLACED_SUFFIX}*"),
        *arns(parameter, written_sources, f"{PENDING_SUFFIX}{REPLACED_SUFFIX}*"),
    )
    for sid, actions, resources in (
        ("SecretsRead", _SECRET_READ, arns(secret, read_sources)),
        ("SecretsSave", _SECRET_WRITE, arns(secret, written_sources)),
        ("ParametersRead", _PARAMETER_READ, arns(parameter, read_sources)),
        ("ParametersSave", ("ssm:GetParameterHistory", "ssm:PutParameter"), arns(parameter, written_sources)),
        ("ParametersPending", ("ssm:DeleteParameter", *_PARAMETER_READ, "ssm:PutParameter"), pending_arns),
        ("ParametersReplaced", (*_PARAMETER_READ, "ssm:PutParameter"), replaced_arns),
    ):
        if resources:
            yield IamStatement(sid=sid, actions=actions, resources=resources)
    if role is not PolicyRole.BACKUP:
        configured = (source for settings in cluster_settings for source in settings.passwords.values())
        yield from _statements_to_find_copies([*filter(None, read_sources), *configured], scope)


def _statements_to_find_copies(sources: Sequence[Source], scope: PolicyScope) -> Iterator[IamStatement]:
    """Yield what `recovery report` needs to see whether another region has a copy. None of it shows a password."""
    anywhere = replace(scope, region="*")
    copies = [copy for source in sources if source.in_aws for copy in names_of_copies(source, _region_in_arn(source))]
    for sid, action, kind in (
        ("SecretsFind", "secretsmanager:DescribeSecret", SourceKind.SECRETS_MANAGER),
        ("ParametersFind", "ssm:ListTagsForResource", SourceKind.PARAMETER),
    ):
        if arns := {arn for copy in copies if copy.kind is kind for arn in _resource_arns(copy, anywhere)}:
            yield IamStatement(sid=sid, actions=(action,), resources=tuple(sorted(arns)))


def _region_in_arn(source: Source) -> str:
    """Return the region that a source names; empty if it has only a name."""
    return "".join(source.aws_name.split(":")[3:4])


def users_of_unknown_role(role: PolicyRole, context: Context) -> set[str]:
    """Return the users with a password in AWS of whom the settings do not say whether they are admins.

    The role needs such a password if the user is a crypto user, but must not get it if the user is an admin. The result
    is empty for roles that read all passwords or none.
    """
    if role is PolicyRole.BACKUP or role in _ROLES_READING_ALL:
        return set()
    users = set()
    for settings in every_variant(context):
        classified_users = {ADMIN_NAME, KMS_USER, *map(str.lower, settings.crypto_users)}
        users |= {user for user, source in settings.passwords.items() if source.in_aws} - classified_users
    return users


def _sources_to_read(role: PolicyRole, context: Context, crypto_users: Collection[str]) -> Iterator[Source | None]:
    if role is not PolicyRole.BACKUP:
        yield context.password
        yield from (context.passwords.get(user.lower()) for user in (*context.crypto_users, *crypto_users))
        yield from (token.password for token in context.tokens)
    if role in _ROLES_READING_ALL:
        yield from context.passwords.values()


def _sources_to_save(role: PolicyRole, context: Context) -> list[Source | None]:
    if role is PolicyRole.PROVISIONER:
        return [context.password, *context.passwords.values()]
    if role is PolicyRole.KMS:
        return [context.passwords.get(KMS_USER)]
    return []


def _resource_arns(source: Source, scope: PolicyScope) -> tuple[str, ...]:
    """Return the ARNs that a policy must name for a secret or a parameter.

    Secrets Manager ends a secret's ARN with six random characters, but also accepts an ARN without them. A name can end
    like that too, so a configured ARN is allowed both as it is and with the suffix.
    """
    name = source.aws_name
    prefix = f"arn:{scope.partition}:{source.kind}:{scope.region}:{scope.account}"
    is_arn = name.startswith("arn:")
    if source.kind is SourceKind.PARAMETER:
        name = without_version(name)
        if is_arn:
            return (name,)
        return (f"{prefix}:parameter/{name.lstrip('/')}",)
    if is_arn:
        return (name, f"{name}-??????")
    return (f"{prefix}:secret:{name}-??????",)
