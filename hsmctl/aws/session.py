"""Creates all of hsmctl's boto3 clients, with their credentials, endpoints, timeouts and retries.

`Aws` is the session of one context, and `StsIdentity` checks which account it belongs to. Reads are retried. A change
is repeated only after throttling, because cloudhsmv2 has no client token, and a change without an answer may have
happened.

The lab must be on localhost and real AWS must not be; every client's endpoint is checked for that. boto3 is imported
only when a request is made, because it loads slowly.
"""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from threading import Lock, RLock
from typing import TYPE_CHECKING, Any, cast

from hsmctl import __version__
from hsmctl.aws.connection_errors import ca_bundle_in_use, tls_error
from hsmctl.aws.control_plane import ControlPlane as ControlPlane
from hsmctl.aws.errors import aws_errors
from hsmctl.aws.foreign_answers import iam_action, refuse_foreign
from hsmctl.aws.partition import partition_of
from hsmctl.aws.silence import SHORTEST_WAIT, Silences
from hsmctl.base.errors import Denied, HsmctlError, UsageError
from hsmctl.base.loopback import EMULATOR_ENDPOINT_HINT, is_loopback
from hsmctl.base.progress import PROGRESS
from hsmctl.base.secret import Prompt, Secret
from hsmctl.base.time_limit import SILENCE_SECONDS, answer_timeout, current_limit, seconds_left

if TYPE_CHECKING:
    from boto3.session import Session as Boto3Session
    from botocore.client import BaseClient
    from botocore.config import Config
    from botocore.model import OperationModel
    from botocore.session import Session
    from mypy_boto3_cloudhsmv2 import CloudHSMV2Client
    from mypy_boto3_sts import STSClient
    from mypy_boto3_sts.type_defs import GetCallerIdentityResponseTypeDef

    from hsmctl.aws.assumed_role import AssumedRole
    from hsmctl.aws.sign_in import SignIn

TRIES = 5
"""How often `ThrottlingRetry` sends a throttled change at most."""
_FIRST_PAUSE = 0.5
_THROTTLING_CODES = frozenset({"Throttling", "ThrottlingException", "TooManyRequestsException", "RequestLimitExceeded"})


class ThrottlingRetry:
    """Wraps a boto3 client and repeats throttled calls. The pause doubles each time."""

    def __init__(self, client: Any, sleep: Callable[[float], None] = time.sleep) -> None:  # noqa: ANN401 - any client
        self._client = client
        self._sleep = sleep

    def __getattr__(self, name: str) -> Callable[..., Any]:
        """Return the client's operation of this name, wrapped in the retries."""
        operation = getattr(self._client, name)

        def call(**request: object) -> Any:  # noqa: ANN401 - any answer
            return self._send(operation, request)

        return call

    def _send(self, operation: Callable[..., Any], request: dict[str, object]) -> Any:  # noqa: ANN401 - any answer
        from botocore.exceptions import ClientError

        for attempt in range(1, TRIES + 1):
            try:
                return operation(**request)
            except ClientError as error:
                if error.response["Error"]["Code"] not in _THROTTLING_CODES or attempt == TRIES:
                    # The error message counts the tries from this value.
                    error.response["ResponseMetadata"]["RetryAttempts"] = attempt - 1
                    raise
                self._sleep(_FIRST_PAUSE * 2 ** (attempt - 1))
        raise AssertionError("unreachable")


@dataclass(frozen=True, slots=True)
class Caller:
    """The caller's account and ARN (STS GetCallerIdentity)."""

    account: str
    arn: str


_CONNECT_SECONDS = 3
_CHANGE_SECONDS = 60
"""How long to wait for the answer to a change: it is sent only once, and AWS can take longer than for reading."""
_READ_TRIES = 4
_SHORTEST_TRY = 5.0
"""The fewest seconds that one try gets. A short time limit reduces the number of tries instead."""

_VARIABLES: dict[str, tuple[Any, Any, Any, Any]] = {
    "region": ("region", ["AWS_REGION", "AWS_DEFAULT_REGION"], None, None)
}
"""The environment variables for the region that the AWS CLI reads; botocore alone ignores AWS_REGION. The tuple is
botocore's: the key in the configuration file, the environment variables, the default, and a conversion function."""

_LAB_VARIABLES = {**_VARIABLES, "profile": (None, None, None, None)}
"""The variables for a session with its own access key, as the lab has. Profiles are ignored, even AWS_PROFILE."""


def _refuse_prompt(prompt: Prompt) -> Secret:
    raise Denied("no AWS credentials", f"nobody can be asked for the {prompt}", "use a profile without mfa_serial")


class Aws:
    """One account in one region, with boto3's credential chain or a given access key."""

    def __init__(
        self,
        *,
        profile: str | None = None,
        region: str | None = None,
        endpoint_url: str | None = None,
        access_key_id: str | None = None,
        secret_access_key: Secret | None = None,
        emulator: bool = False,
        role_folder: Path | None = None,
        tries: int = _READ_TRIES,
        first_answer_seconds: float = SILENCE_SECONDS,
        ask: Callable[[Prompt], Secret] = _refuse_prompt,
        explain_refusal: Callable[[], None] = lambda: None,
    ) -> None:
        """Prepare the session; nothing is read or imported yet.

        Raises UsageError if the endpoint is not a URL.

        Args:
            emulator: Whether the endpoint of every service must be on this machine, wherever it is configured.
            role_folder: Where the credentials of assumed roles are cached; by default in the AWS CLI's folder.
            tries: How often a read is sent at most.
            first_answer_seconds: How long the first answer may take before the endpoint counts as dead.
            ask: Prompts the operator for an MFA code.
            explain_refusal: Called when no connection can be made. If it knows why, it raises an error, which ends the
                tries.
        """
        self._profile = profile
        self._region = region
        self._endpoint_url = endpoint_url
        self._access_key_id = access_key_id
        self._secret_access_key = secret_access_key
        self._variables = _VARIABLES if access_key_id is None else _LAB_VARIABLES
        self._role_folder = role_folder
        self._tries = tries
        self._silences = Silences(first_answer_seconds)
        self._ask = ask
        self._explain_refusal = explain_refusal
        self._sign_in: SignIn | None = None
        self._role: AssumedRole | None = None
        self._is_emulator = emulator or (endpoint_url is not None and is_loopback(endpoint_url))
        self._creation_lock = RLock()  # boto3 can create clients in only one thread at a time
        self._clients: dict[tuple[str, str, bool], object] = {}
        self._count_lock = Lock()
        self.requests = 0
        """Number of requests sent, including pages and retries."""
        self.before_request: Callable[[str], None] = lambda _: None
        """Called with the service of each request before it is sent; it may wait."""

    @cached_property
    def plane(self) -> ControlPlane:
        """The CloudHSM control plane (cloudhsmv2) of the session's region."""
        return ControlPlane(
            self._named_region, partial(self._cloudhsm, self._tries), self._new_change_client, self._read_within_timeout
        )

    def with_profile(self, profile: str | None) -> Aws:
        """Return a session with another profile, and with the region and the endpoint of this one."""
        return Aws(
            profile=profile,
            region=self._named_region() or None,
            endpoint_url=self._endpoint_url,
            emulator=self._is_emulator,
            role_folder=self._role_folder,
            tries=self._tries,
            ask=self._ask,
            explain_refusal=self._explain_refusal,
        )

    def with_role(self, arn: str, external_id: str = "") -> Aws:
        """Return a session with the credentials of a role, which is assumed at its first request."""
        from hsmctl.aws.assumed_role import AssumedRole

        session = self.with_profile(self._profile)
        session._variables = self._variables
        session._role = AssumedRole(self.client("sts"), arn, external_id)
        return session

    def prompt_for_mfa(self) -> None:
        """Ask for an MFA code now if one is needed, before a time limit runs or threads send requests.

        A failure is left to the first request, which raises it without asking again.
        """
        if self._access_key_id is not None:
            return
        with suppress(HsmctlError), aws_errors("AWS configuration"):
            from hsmctl.aws.sign_in import chain_of

            with self._creation_lock:
                needs_mfa = chain_of(self._session).needs_mfa
            if needs_mfa and self._sign_in:
                self._sign_in.get_frozen_credentials()

    def regions(self) -> list[str]:
        """Return the regions with CloudHSM in the session's partition that the account has enabled."""
        current_region = self._named_region()
        with aws_errors("AWS configuration"):
            partition = partition_of(current_region or "")
            sdk_regions = list(self._boto3.get_available_regions("cloudhsmv2", partition_name=partition))
        try:
            with aws_errors("ec2:DescribeRegions"):
                answer = self.client("ec2", current_region or sdk_regions[0]).describe_regions()
        except HsmctlError:
            # Without this permission the regions that are not enabled fail one by one.
            return sdk_regions
        enabled = {region["RegionName"] for region in answer["Regions"]}
        return [region for region in sdk_regions if region in enabled] or sdk_regions

    def cloudhsm_for_changes(self) -> CloudHSMV2Client:
        """Return a cloudhsmv2 client for changes, which repeats a request only if AWS throttled it."""
        return self._new_change_client()

    def client_for_changes(self, service: str) -> Any:  # noqa: ANN401 - boto3 makes its classes
        """Return a service's client for changes, which repeats a request only if AWS throttled it."""
        return self._cached_client(service, self.plane.region, changes=True)

    def plane_in(self, region: str, tries: int) -> ControlPlane:
        """Return the CloudHSM control plane of another region, for reading."""
        client = self._connect("cloudhsmv2", region, self._endpoint_url if self._is_emulator else None, tries)
        return ControlPlane(lambda: region, lambda: cast("CloudHSMV2Client", client), self._new_change_client)

    def identity(self, account_id: str | None = None) -> StsIdentity:
        """Return the reader of the caller's identity. With `account_id`, the caller must be in that account."""
        return StsIdentity(self._sts, account_id, self._read_within_timeout)

    def client(self, service: str, region: str | None = None) -> Any:  # noqa: ANN401 - boto3 makes its classes
        """Return the client that reads from an AWS service, by default in the session's region."""
        return self._cached_client(service, region or self.plane.region, changes=False)

    def _cached_client(self, service: str, region: str, *, changes: bool) -> object:
        """Return the one client for this service, region and use. A custom endpoint applies only if it is a lab."""
        key = (service, region, changes)
        endpoint_url = self._endpoint_url if self._is_emulator else None
        with self._creation_lock:
            if key not in self._clients and changes:
                self._clients[key] = ThrottlingRetry(
                    self._connect(service, region, endpoint_url, 1, answer_timeout(_CHANGE_SECONDS))
                )
            elif key not in self._clients:
                self._clients[key] = self._connect(service, region, endpoint_url, self._tries)
            return self._clients[key]

    def quick_client(self, service: str) -> BaseClient:
        """Return a client that gives up early, for a service without which a command can go on.

        It tries twice, each time for 5 s, or for an eighth of the rest of --timeout if that is less, but at least 1 s.
        """
        seconds = max(SHORTEST_WAIT, min(_SHORTEST_TRY, (_rest_of_timeout() or _CHANGE_SECONDS) / 8))
        return self._connect(service, self._region, self._endpoint_url if self._is_emulator else None, 2, seconds)

    def _connect(
        self, service: str, region: str | None, endpoint_url: str | None, tries: int, seconds: float | None = None
    ) -> BaseClient:
        """Create a client that counts its requests, and repeats a refused one if `SignIn` has newer credentials.

        Args:
            endpoint_url: A custom endpoint; None lets botocore choose.
            tries: How often a request is sent at most.
            seconds: A fixed limit for each try. With None, `Silences` limits all tries of a request together, according
                to the command's time limit.
        """
        secret = self._secret_access_key
        with aws_errors(service), self._creation_lock:
            client: BaseClient = self._boto3.client(
                service,
                region_name=region,
                endpoint_url=endpoint_url,
                aws_access_key_id=self._access_key_id,
                aws_secret_access_key=None if secret is None else secret.reveal(),
                config=self._config(service, endpoint_url, tries, seconds),
            )
        client.meta.events.register("before-send.*.*", self._count_request)
        if seconds is None:
            self._silences.watch(client, tries)
        if self._sign_in:
            client.meta.events.register_first("needs-retry.*.*", self._sign_in.retry_if_renewed)  # type: ignore[arg-type]
        return self._guard_client(service, client)

    def _guard_client(self, service: str, client: BaseClient) -> BaseClient:
        """Check the client's endpoint, add the handlers for failed connections, and return the client.

        `refuse_foreign` rejects a response that does not come from AWS, such as the page of a proxy.
        """
        self._check_endpoint(service, client.meta.endpoint_url)
        client.meta.events.register_first("needs-retry.*.*", self._refuse_bad_tls)
        client.meta.events.register_first("needs-retry.*.*", self._explain_no_connection)
        client.meta.events.register_first("after-call.*.*", refuse_foreign)
        return client

    def _refuse_bad_tls(self, caught_exception: Exception | None, operation: OperationModel, **_: object) -> None:
        """Handle botocore's event `needs-retry`: raise Unreachable for a TLS failure that would recur."""
        from botocore.exceptions import SSLError

        if not isinstance(caught_exception, SSLError):
            return
        ca_bundle = ca_bundle_in_use(self._session.get_config_variable("ca_bundle"), os.environ)
        if error := tls_error(iam_action(operation), caught_exception, ca_bundle):
            raise error from caught_exception

    def _explain_no_connection(self, caught_exception: Exception | None, **_: object) -> None:
        """Handle botocore's event `needs-retry`: let `explain_refusal` explain a failed connection."""
        from botocore.exceptions import EndpointConnectionError

        if isinstance(caught_exception, EndpointConnectionError):
            self._explain_refusal()

    def _credential_client(self, create: Callable[..., BaseClient], service: str, **options: Any) -> BaseClient:  # noqa: ANN401 - botocore's
        """Create a client for STS or IAM Identity Center with the same limits and checks as all others.

        Args:
            create: botocore's original `create_client`.
        """
        config = self._config(service, None, self._tries, None)
        if own_config := options.get("config"):
            config = config.merge(own_config)
        options["config"] = config
        options["region_name"] = options.get("region_name") or self._region
        client = create(service, **options)
        # botocore chose an endpoint outside this machine, so create the client again with that of the lab.
        if self._is_emulator and self._endpoint_url and not is_loopback(client.meta.endpoint_url):
            client = create(service, **options, endpoint_url=self._endpoint_url)
        self._silences.watch(client, self._tries)
        return self._guard_client(service, client)

    def _count_request(self, event_name: str, **_: object) -> None:
        """Count one request; returning None lets botocore send it."""
        self.before_request(event_name.split(".")[1])
        with self._count_lock:
            self.requests += 1
        PROGRESS.debug("AWS request %d, %s", self.requests, event_name.partition(".")[2].replace(".", ":"))

    def _check_endpoint(self, service: str, endpoint_url: str) -> None:
        """Raise UsageError if a lab's endpoint is not on this machine, or if AWS's endpoint is.

        The address may have come from AWS_ENDPOINT_URL_* or a profile, which the settings do not check.
        """
        if self._is_emulator and not is_loopback(endpoint_url):
            why = "the context has emulator = true, but the endpoint is not localhost"
            raise UsageError(f"{service} at {endpoint_url}", why, EMULATOR_ENDPOINT_HINT)
        if not self._is_emulator and is_loopback(endpoint_url):
            raise UsageError(
                f"{service} at {endpoint_url}",
                "the endpoint is localhost, not AWS",
                "use --lab, or unset AWS_ENDPOINT_URL or the profile's endpoint_url; to rehearse, set emulator",
            )

    @cached_property
    def _boto3(self) -> Boto3Session:
        from boto3.session import Session

        return Session(botocore_session=self._session)

    @cached_property
    def _session(self) -> Session:
        """The botocore session; it finds the region as the AWS CLI does.

        Its credentials come from one of three sources. A session from `with_role` uses that role. A given access key is
        passed to each client by `_connect`. Otherwise `SignIn` loads the profile's credentials, asks for an MFA code if
        necessary, and renews them. `_sign_in` is set only in that last case, and only once this property has been read.
        """
        _shorten_log()
        session = self._new_session()
        if self._role is not None:
            session.register_component("credential_provider", self._role)
        elif self._access_key_id is None:
            from hsmctl.aws.role_cache import RoleCache
            from hsmctl.aws.sign_in import SignIn

            roles = RoleCache(self._role_folder)
            self._sign_in = self._sign_in or SignIn(self._credential_session, self._ask, roles)
            session.register_component("credential_provider", self._sign_in)
        return session

    def _credential_session(self) -> Session:
        """Create a session that only fetches credentials, with clients from `_credential_client`."""
        session = self._new_session()
        session.create_client = partial(self._credential_client, session.create_client)  # type: ignore[method-assign]
        return session

    def _new_session(self) -> Session:
        from botocore.session import Session

        from hsmctl.aws.sdk_caches import with_shared_caches

        session = Session(self._variables, profile=self._profile)
        return with_shared_caches(session)

    def _named_region(self) -> str:
        """Return the region from the settings, the environment or the profile; empty if none has one."""
        if self._region is not None:
            return self._region
        with aws_errors("AWS configuration"):
            return self._session.get_config_variable("region") or ""

    def _new_change_client(self) -> CloudHSMV2Client:
        return cast("CloudHSMV2Client", ThrottlingRetry(self._cloudhsm(1, answer_timeout(_CHANGE_SECONDS))))

    def _cloudhsm(self, tries: int, seconds: float | None = None) -> CloudHSMV2Client:
        return cast("CloudHSMV2Client", self._connect("cloudhsmv2", self._region, self._endpoint_url, tries, seconds))

    def _sts(self) -> STSClient:
        # A remote endpoint, such as a VPC endpoint, serves only CloudHSM; the lab's endpoint serves all services.
        endpoint_url = self._endpoint_url if self._is_emulator else None
        return cast("STSClient", self._connect("sts", self._region, endpoint_url, self._tries))

    def _read_within_timeout[Answer](self, read: Callable[[], Answer]) -> Answer:
        """Return the result of `read`, or raise Unreachable if --timeout expires first.

        That also covers time outside a request, such as loading boto3 on a busy machine.
        """
        if current_limit().typed is None:
            return read()
        self.prompt_for_mfa()
        from hsmctl.base.clock import SystemClock
        from hsmctl.base.fanout import run_within

        return run_within(
            read, "AWS", clock=SystemClock(), deadline=time.monotonic() + max(SHORTEST_WAIT, seconds_left())
        )

    def _config(self, service: str, endpoint_url: str | None, tries: int, seconds: float | None) -> Config:
        """Return short timeouts and limited retries, without options that would change a custom endpoint.

        Args:
            seconds: The limit of each try. None means 30 s; with --timeout, both that and `tries` are reduced to fit
                the time that is left.
        """
        from botocore.config import Config

        if seconds is None:
            seconds = SILENCE_SECONDS
            if timeout_left := _rest_of_timeout():
                tries = min(tries, max(1, int(timeout_left // _SHORTEST_TRY)))
                seconds = min(seconds, timeout_left)
        config = Config(
            connect_timeout=min(_CONNECT_SECONDS, seconds),
            read_timeout=seconds,
            retries={"mode": "adaptive", "total_max_attempts": tries},
            user_agent_extra=f"hsmctl/{__version__}",
        )
        if endpoint_url is None and not self._is_emulator:
            if service == "cloudhsmv2" and self._session.get_config_variable("use_fips_endpoint"):
                return config.merge(Config(use_dualstack_endpoint=True))  # it has no other FIPS endpoint
            return config
        custom = Config(inject_host_prefix=False, use_fips_endpoint=False, use_dualstack_endpoint=False)
        return config.merge(custom).merge(Config(proxies={}) if self._is_emulator else Config())


def _rest_of_timeout() -> float | None:
    """Return the seconds left of --timeout, at least one; None without the option."""
    if current_limit().typed is None:
        return None
    return max(SHORTEST_WAIT, seconds_left())


def _shorten_log() -> None:
    """Suppress botocore's tracebacks about an expired login, except with -v. The error says the same."""
    import logging

    for name in ("botocore.credentials", "botocore.tokens"):
        logger = logging.getLogger(name)
        if logger.getEffectiveLevel() >= logging.WARNING:
            logger.setLevel(logging.ERROR)


class StsIdentity:
    """Finds out which AWS caller the credentials belong to."""

    def __init__(
        self, client: Callable[[], STSClient], account_id: str | None, in_time: Callable[[Callable[[], Any]], Any]
    ) -> None:
        """Prepare the check.

        Args:
            account_id: The account that the caller must belong to; None for any.
            in_time: Runs a read within the command's time limit.
        """
        self._new_client = client
        self._account_id = account_id
        self._in_time = in_time

    def caller(self) -> Caller:
        """Ask STS for the caller.

        Raises Denied if AWS refuses the credentials or they belong to another account than the context's, and
        Unreachable if AWS does not answer.
        """
        answer = self._in_time(self._ask)
        caller = Caller(account=answer["Account"], arn=answer["Arn"])
        if self._account_id not in (None, caller.account):
            raise Denied(
                "wrong account",
                f"{caller.arn} is in {caller.account}, but the context is for {self._account_id}",
                "use another --profile or --context",
            )
        return caller

    def _ask(self) -> GetCallerIdentityResponseTypeDef:
        with aws_errors("sts:GetCallerIdentity"):
            return self._client.get_caller_identity()

    @cached_property
    def _client(self) -> STSClient:
        return self._new_client()
