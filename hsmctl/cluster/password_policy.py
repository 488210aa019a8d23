"""The statements of an IAM policy for the passwords that a context keeps in AWS."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from hsmctl.base.secret import PENDING_SUFFIX, Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.cluster.rules.iam_policy import PolicyRole, PolicyScope, Statement
from hsmctl.host.rules.user import KMS_USER

_SETTERS = (PolicyRole.PROVISIONER, PolicyRole.KMS, PolicyRole.BREAK_GLASS)
_SECRET_READ, _PARAMETER_READ = ("secretsmanager:GetSecretValue",), ("ssm:GetParameter",)
_SECRET_WRITE = (
    "secretsmanager:CreateSecret",
    "secretsmanager:PutSecretValue",
    "secretsmanager:UpdateSecretVersionStage",
)


def password_statements(
    role: PolicyRole, scope: PolicyScope, context: Context, named: Sequence[Source] = ()
) -> Iterator[Statement]:
    """What a role needs for the passwords that are in AWS; those `named` can be read and saved.

    Every role that uses keys reads the crypto users' passwords. A provisioner reads and saves all of them, break-glass
    reads all, and the role kms reads all and saves that of kmsuser.
    """
    others = (context.passwords.get(user.lower()) for user in context.crypto_users)
    users = [context.password, *others, *(token.password for token in context.tokens)]
    logins = [] if role is PolicyRole.BACKUP else users
    saved = {
        PolicyRole.PROVISIONER: [context.password, *context.passwords.values()],
        PolicyRole.KMS: [context.passwords.get(KMS_USER)],
    }.get(role, [])
    read = [*logins, *(context.passwords.values() if role in _SETTERS else ()), *named]

    def arns(kind: SourceKind, sources: Sequence[Source | None], suffix: str = "") -> tuple[str, ...]:
        return tuple(sorted({_secret_arn(each, scope) + suffix for each in sources if each and each.kind is kind}))

    secret, parameter, written = SourceKind.SECRETS_MANAGER, SourceKind.PARAMETER, [*saved, *named]
    pending = arns(parameter, written, PENDING_SUFFIX)
    for sid, actions, resources in (
        ("SecretsRead", _SECRET_READ, arns(secret, read)),
        ("SecretsSave", _SECRET_WRITE, arns(secret, written)),
        ("ParametersRead", _PARAMETER_READ, arns(parameter, read)),
        ("ParametersSave", ("ssm:PutParameter",), arns(parameter, written)),
        ("ParametersPending", ("ssm:DeleteParameter", *_PARAMETER_READ, "ssm:PutParameter"), pending),
    ):
        if resources:
            yield Statement(sid=sid, actions=actions, resources=resources)


def _secret_arn(source: Source, scope: PolicyScope) -> str:
    """Secrets Manager ends the ARN of a secret with six random characters."""
    name, start = source.where[0], f"arn:{scope.partition}:{source.kind}:{scope.region}:{scope.account}"
    if name.startswith("arn:"):
        return name
    return (
        f"{start}:parameter/{name.lstrip('/')}"
        if source.kind is SourceKind.PARAMETER
        else f"{start}:secret:{name}-??????"
    )
