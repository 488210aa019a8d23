"""The first part of `config setup`: chooses the AWS profile, the region and the clusters.

`Setup` in `service.py` calls `AccountSetup.run`, which finds or creates a context, saves it, and returns a connection
to it for the later parts. The operator is asked only what options, the environment and AWS do not answer.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain, count

from hsmctl.app.setup.dialog import ALL, SetupQuestion
from hsmctl.app.setup.draft import SetupInterview, title
from hsmctl.app.setup.regions import search_regions
from hsmctl.aws.cluster import existing_clusters, find_cluster
from hsmctl.base.aws_profiles import AwsProfile, describe_profiles
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.loopback import is_loopback
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context, Flags, Settings
from hsmctl.base.settings.editor import ConfigFile, check_context_name, context_name_for, edit_config
from hsmctl.base.settings.hints import config_set
from hsmctl.base.settings.loader import (
    LAB,
    config_path,
    config_text,
    folders,
    load,
    load_lab_context,
    read,
    settings_for,
)
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.connection import Connection


class AccountSetup:
    """Finds or creates the context that is being set up.

    The argument `connect` opens a connection that prompts for secrets as the caller does, at the terminal or in the UI.
    """

    def __init__(
        self,
        conversation: SetupInterview,
        connect: Callable[[Settings], Connection],
        flags: Flags,
        environ: Mapping[str, str],
    ) -> None:
        self._conversation = conversation
        self._connect = connect
        self._flags = flags
        self._environ = environ
        self._path = config_path(environ)
        self._contexts = read(self._path)
        self._profiles = {profile.name: profile for profile in describe_profiles(environ)}

    def run(self) -> Connection:
        """Sign in, save the context with its clusters, and return a connection to it.

        The first connection uses an existing context or a new one, which has no name yet unless the operator gave one.
        Its region is kept if it comes from --region or from a saved context. Otherwise it is at most a default of the
        profile or the environment, so all regions are searched for clusters.

        If a saved context has the same profile and region as the unnamed new one, that context is used instead of
        saving a duplicate. Otherwise a name is derived from the profile.

        After saving, the settings are loaded from the file again. The connection is replaced if the setting `clusters`
        has changed. Otherwise it is kept, with its cached responses of AWS.

        Raises UsageError for the lab's own context, which needs no setup.

        Raises HsmctlError if no profile has worked, or the file cannot be written.
        """
        name = self._flags.context or self._environ.get("HSMCTL_CONTEXT", "")
        if self._flags.lab or name == LAB:
            raise UsageError("the lab", "its context is complete", "to rehearse on it, see hsmctl lab context")
        if name and name not in self._contexts:
            check_context_name(name)
        connection = self._first_connection(name)
        context = connection.context
        if not (context.region and (self._flags.region or context.name in self._contexts)):
            connection = self._choose_region(connection)
        if not context.name and (
            existing := self._find_context(profile=context.profile, region=connection.context.region)
        ):
            connection = self._sign_in(existing)
        context = replace(connection.context, name=connection.context.name or self._new_name(connection.context))
        account_id = connection.account.caller().account
        self._conversation.dialog.tell(Mark.REPORTED, f"Signed in to account {account_id}, {context.region}")
        self._save(context, account_id, self._choose_clusters(connection))
        settings = load(Flags(context=context.name), self._environ)
        if settings.context.clusters != context.clusters:
            return self._connect(settings)
        connection.use_settings(settings)
        return connection

    def _first_connection(self, name: str) -> Connection:
        """Sign in with the existing context that is meant, or else with a new one for a profile.

        The profile is asked for only if no option names a profile or region, and there are several to choose from. If
        nobody can be asked, AWS_PROFILE or else the profile "default" is used.

        Args:
            name: The name of the context from --context or HSMCTL_CONTEXT; empty if there is none.
        """
        if existing := self._existing_context(name):
            return self._sign_in(existing)
        environment_profile = self._environ.get("AWS_PROFILE", "")
        if self._flags.profile or self._flags.region or self._has_no_choice(environment_profile):
            only_profile = next(iter(self._profiles)) if self._has_one_profile(environment_profile) else None
            return self._sign_in(self._new_context(name, self._flags.profile or environment_profile or only_profile))
        connections: list[Connection] = []
        question = SetupQuestion(
            text="AWS profile",
            choices={profile.name: f"{profile.sign_in}  {profile.region}" for profile in self._profiles.values()},
            default=environment_profile or ("default" if "default" in self._profiles else next(iter(self._profiles))),
        )

        def sign_in(profile: str) -> None:
            connections.append(self._sign_in(self._new_context(name, profile)))

        preset_answer = "" if self._conversation.dialog.can_ask or "default" not in self._profiles else "default"
        if not self._conversation.ask_until_accepted(question, sign_in, preset_answer):
            raise UsageError(
                "no AWS profile", f"there are {list_names(list(self._profiles))}", "choose one with --profile"
            )
        return connections[0]

    def _has_no_choice(self, environment_profile: str) -> bool:
        """Return whether there is no need to ask which profile to use."""
        if environment_profile and not self._conversation.dialog.can_ask:
            return True
        return len(self._profiles) < 2 or "AWS_ACCESS_KEY_ID" in self._environ

    def _has_one_profile(self, environment_profile: str) -> bool:
        """Return whether there is exactly one profile, and the environment names no credentials."""
        return len(self._profiles) == 1 and not (environment_profile or "AWS_ACCESS_KEY_ID" in self._environ)

    def _existing_context(self, name: str) -> Context | None:
        """Return the named context, else the one with the typed profile and region, else the default.

        Return None if a new context is needed.

        Raises UsageError if the named context contradicts --profile, --region or --endpoint-url.
        """
        flags = self._flags
        options = {"profile": flags.profile, "region": flags.region, "endpoint_url": flags.endpoint_url}
        typed_values = {key: value for key, value in options.items() if value}
        if name in self._contexts:
            context = self._contexts[name]
            for key, value in typed_values.items():
                if getattr(context, key) not in (None, value):
                    fix = "choose another name with --context, or change it: " + config_set({key: value})
                    raise UsageError(f"context {name}", f"its {key} is {getattr(context, key)}", fix)
            return settings_for(context, flags, {}).context
        if name:
            return None
        if typed_values:
            return self._find_context(**typed_values) if flags.profile else None
        return self._find_context(name=ConfigFile(self._path, config_text(self._path)).default_context)

    def _find_context(self, **values: str | None) -> Context | None:
        """Return the first context for AWS that has these settings."""
        for context in self._contexts.values():
            if all(getattr(context, key) == value for key, value in values.items()) and not has_only_tokens(context):
                return context
        return None

    def _new_context(self, name: str, profile_name: str | None) -> Context:
        """Return a new context for a profile. If its endpoint is a lab, the context has `emulator` set.

        Only an endpoint on this machine can be a lab. It is one if it is the endpoint of this machine's lab, if
        --emulator was given, or if the operator confirms it. The operator is not asked about an endpoint that only
        AWS_ENDPOINT_URL names.

        Raises UsageError if the endpoint is on this machine and is not confirmed to be a lab.
        """
        environ = self._environ
        profile = self._profiles.get(profile_name or "default", AwsProfile(name=""))
        region = self._flags.region or environ.get("AWS_REGION") or environ.get("AWS_DEFAULT_REGION") or profile.region
        context = Context(name=name, profile=profile_name, region=region or None, endpoint_url=self._flags.endpoint_url)
        endpoint = context.endpoint_url or profile.endpoint_url or environ.get("AWS_ENDPOINT_URL")
        if not (endpoint and is_loopback(endpoint)):
            return context
        with suppress(HsmctlError):
            lab = load_lab_context(folders(environ)).context
            if lab.endpoint_url == endpoint:
                return replace(context, emulator=True, endpoint_url=endpoint, ssh_config=lab.ssh_config)
        question = SetupQuestion(text=f"The endpoint {endpoint} is on this machine. Is it a lab?", is_yes_or_no=True)
        explicit_endpoint = (
            context.endpoint_url or profile.endpoint_url
        )  # a variable may be left over from something else
        if self._conversation.answers.emulator or (explicit_endpoint and self._conversation.ask(question)):
            return replace(context, emulator=True, endpoint_url=endpoint)
        fix = "if it is a lab, add --emulator; else unset AWS_ENDPOINT_URL and the profile's endpoint_url"
        raise UsageError(f"the AWS endpoint {endpoint}", "it is localhost", fix)

    def _sign_in(self, context: Context) -> Connection:
        """Open a connection that caches AWS's responses and, if the context has a region, test its credentials."""
        connection = self._connect(settings_for(context, Flags(), self._environ))
        connection.account.keep_answers()
        if context.region:
            connection.account.caller()
        return connection

    def _choose_region(self, connection: Connection) -> Connection:
        """Search all regions for clusters, and return a connection to the chosen region.

        If exactly one region has clusters, it is chosen. If several have, the operator is asked. If none has, the
        context's region stays, provided that it could be read; otherwise the operator is asked too.

        Raises HsmctlError if no region could be read, or none was chosen.
        """
        context = connection.context
        search = search_regions(connection)
        if unread_regions := search.unread:
            self._conversation.dialog.tell(Mark.UNREADABLE, f"Could not look for clusters in {unread_regions}")
        region = None if context.region in search.errors else context.region
        if len(search.clusters) == 1:
            (region,) = search.clusters
        elif search.clusters or not region:
            choices = {name: list_names(list(map(title, clusters))) for name, clusters in search.clusters.items()}
            question = SetupQuestion(text="AWS region", choices=choices, default=next(iter(choices), ""))
            region = self._conversation.ask(question) or region
        if not region:
            why = (
                "no cluster was found in those that could be read" if unread_regions else "no cluster was found in any"
            )
            if search.clusters:
                why = f"there are clusters in {list_names(list(search.clusters))}"
            raise UsageError("no AWS region", why, "choose one with --region")
        if region == context.region:
            return connection
        return self._sign_in(replace(context, region=region))

    def _new_name(self, context: Context) -> str:
        """Return an unused name for a context, derived from its profile."""
        name = context_name_for(context.profile)
        numbered = (f"{name[:56]}-{number}" for number in count(2))
        names = chain((name, f"{name[:40]}-{context.region}"), numbered)
        return next(name for name in names if name not in self._contexts)

    def _choose_clusters(self, connection: Connection) -> Sequence[str]:
        """Return the new value of the setting `clusters`, or nothing if it is to stay as it is.

        A context without this setting includes all clusters, also those that are created later. So a new context gets
        the setting only if some clusters were not chosen, and an existing context without it never does. An existing
        list is extended by the chosen clusters.

        Unless the command line names clusters, the operator is asked if the existing list lacks some, or if a new
        context has several to choose from.
        """
        conversation = self._conversation
        is_new = connection.context.name not in self._contexts
        try:
            clusters = existing_clusters(connection.account.describe_clusters())
        except HsmctlError as error:
            if is_new:  # such a context could not work, so it is not saved
                raise
            conversation.omit(f"The clusters could not be listed: {error}", error.hint)
            conversation.has_failed = True
            return ()
        region = connection.context.region
        if not clusters:
            conversation.omit(f"There is no cluster in {region} yet", Command("help", "first-cluster", cluster=None))
            return ()
        sizes = {cluster.cluster_id: pluralize(len(cluster.active_hsms), "HSM") for cluster in clusters}
        names = list_names([f"{title(cluster)} ({sizes[cluster.cluster_id]})" for cluster in clusters])
        conversation.dialog.tell(Mark.REPORTED, f"{pluralize(len(clusters), 'cluster')} found: {names}")
        included_ids = connection.context.clusters
        other_clusters = [cluster for cluster in clusters if cluster.cluster_id not in included_ids]
        chosen_ids = [find_cluster(text, clusters).cluster_id for text in conversation.answers.clusters]
        if not chosen_ids and ((included_ids and other_clusters) or (is_new and len(clusters) > 1)):
            question = SetupQuestion(
                text="Which clusters does this context get?",
                choices={cluster.cluster_id: cluster.name for cluster in other_clusters},
                default=ALL if is_new else "",
                several=True,
            )

            def choose(answer: str) -> None:
                chosen_ids.extend([find_cluster(text, clusters).cluster_id for text in answer.split(",")])

            conversation.ask_until_accepted(question, choose)
        if included_ids:
            return list(dict.fromkeys((*included_ids, *chosen_ids)))
        return chosen_ids if is_new and len(set(chosen_ids)) < len(clusters) else ()

    def _save(self, context: Context, account_id: str, clusters: Sequence[str]) -> None:
        """Save the context. An existing context gets only its missing settings and the new `clusters`."""
        saved_context = self._contexts.get(context.name)
        values = {"profile": context.profile, "region": context.region, "account_id": account_id}
        values["endpoint_url"] = context.endpoint_url if context.emulator else self._flags.endpoint_url
        settings = {
            key: value for key, value in values.items() if value and not (saved_context and getattr(saved_context, key))
        }
        if clusters:
            settings["clusters"] = json.dumps(list(clusters))
        if saved_context is None and context.emulator:
            settings["emulator"] = "true"
        if saved_context is None and context.ssh_config:
            settings["ssh_config"] = str(context.ssh_config)
        if saved_context is None and self._conversation.answers.read_only:
            settings["read_only"] = "true"
        with edit_config(self._path, self._environ) as file:
            if saved_context is None:
                file.add_context(context.name)
            if saved_context is None and not file.default_context:
                file.set_default(context.name)
            file.set(context.name, settings)
