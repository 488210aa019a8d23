"""The two panels that `hsmctl ui` offers when nothing is configured: connect to AWS, or try the lab.

`AwsPanel` collects the profile, region and name of the first context and posts `SetupWanted`. `LabPanel` starts the
lab, optionally with a fault to find, and posts `Chosen`. The first-start app handles both messages.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from rich.text import Text
from textual import on, work
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import HorizontalGroup
from textual.content import Content
from textual.events import Key
from textual.message import Message
from textual.widgets import Button, Input, Select, Static
from textual.widgets._select import SelectOverlay

from hsmctl.app.setup.dialog import Answers
from hsmctl.aws.partition import known_regions
from hsmctl.base.aws_profiles import AwsProfile, describe_profiles
from hsmctl.base.command import ShellContext, in_context
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context, Flags
from hsmctl.base.settings.editor import check_context_name, context_name_for
from hsmctl.base.settings.loader import LAB, load
from hsmctl.base.text_format import list_names, pluralize, printable
from hsmctl.screens.state.background.background_threads import call, stream
from hsmctl.screens.widgets.column import wrap_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.field_controls import MOST_CHOICES, Check, Choice, FieldChoice
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, content, sign
from hsmctl.screens.widgets.key_queue import key_queue_of
from hsmctl.screens.widgets.panel import Panel

if TYPE_CHECKING:
    from hsmctl.cli.session import Session

_SIGN_IN_DELAY = 0.4
"""Seconds that the profile and region must stay unchanged before a sign-in is tried."""
_ENVIRONMENT = AwsProfile(name="", sign_in="environment or role")
"""The list entry for credentials that come from environment variables or a role, not from a profile."""


class Chosen(Message):
    """Posted when the main UI can start. `options` holds its global options, such as `context` or `region`."""

    def __init__(self, **options: str) -> None:
        super().__init__()
        self.options: Mapping[str, str] = options


class SetupWanted(Message):
    """Posted when the user has chosen the profile, region and name of a context, to start the setup dialog."""

    def __init__(self, flags: Flags, answers: Answers, *, prompts: bool) -> None:
        super().__init__()
        self.flags = flags
        self.answers = answers
        self.prompts = prompts
        """Whether signing in may ask for something at the terminal."""


class ChoiceList(Choice):
    """A vertical list of options that is operated with the arrow keys. Letters are left to the screen."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("down,j", "step(1)"),
        Binding("up,k", "step(-1)"),
        Binding("enter", "take"),
    ]

    class Taken(Message):
        """Enter was pressed."""

    def on_key(self, event: Key) -> None:
        """Turn off the inherited selection by first letter."""
        event.prevent_default()

    def action_take(self) -> None:
        """Post `Taken` to confirm the selected option."""
        self.post_message(self.Taken())

    def action_step(self, by: int) -> None:
        """Select the next option (1) or the previous one (-1), wrapping around."""
        values = [option.value for option in self.options]
        self.choose(values[(values.index(self.value) + by) % len(values)])


class _Dropdown(Select[str]):
    """A drop-down list that reports a choice as `ChoiceList` does, even if the value stays the same."""

    @on(SelectOverlay.UpdateSelection)
    def _report_choice(self) -> None:
        self.post_message(ChoiceList.Taken())


class AwsPanel(Panel):
    """The form for the first context. It tries each chosen profile and region, and shows the result."""

    def __init__(self, command: Session) -> None:
        """Build the fields from the AWS CLI's profiles and the environment of the running `command`.

        The entry for credentials without a profile comes first, if AWS_ACCESS_KEY_ID is set or there are no profiles.
        It is preselected if that variable is set. Otherwise the preselection is AWS_PROFILE, else "default", else the
        first entry. A few profiles are shown as radio buttons, and more as a drop-down list.
        """
        self._command = command
        environ = command.environ
        self._profile_error_lines: list[Spans] = []
        try:
            profiles = describe_profiles(environ)
        except HsmctlError as error:
            profiles = ()
            self._profile_error_lines = _error_lines(error)
        note = "profiles of the AWS CLI" if profiles else ""
        super().__init__("Connect to AWS", note=note, id="aws")
        has_key = "AWS_ACCESS_KEY_ID" in environ
        if has_key or not profiles:
            profiles = (_ENVIRONMENT, *profiles)
        self._profiles = {profile.name: profile for profile in profiles}
        if has_key:
            preferred: str | None = _ENVIRONMENT.name
        else:
            preferred = environ.get("AWS_PROFILE")
        candidates = (preferred, "default", *self._profiles)
        initial_profile = self._profiles[next(name for name in candidates if name in self._profiles)]
        options = [
            FieldChoice(profile.name, printable(profile.name) or "none", profile.sign_in)
            for profile in self._profiles.values()
        ]
        self._profile: Choice | Select[str]
        if len(options) <= MOST_CHOICES:
            self._profile = ChoiceList(options, initial_profile.name)
        else:
            self._profile = _dropdown(
                {option.value: f"{option.name}  {option.meaning}" for option in options}, initial_profile.name
            )
        self._profile.id = "profile"
        self._environment_region = environ.get("AWS_REGION") or environ.get("AWS_DEFAULT_REGION")
        regions = (*known_regions(), self._environment_region, *(profile.region for profile in profiles))
        self._region = _dropdown(
            {name: name for name in regions if name}, self._environment_region or initial_profile.region or None
        )
        self._proposed_name = _context_name(initial_profile.name)
        self._name_input = Input(self._proposed_name, compact=True)
        self._read_only = Check("Read-only: refuse all changes", value=True, compact=True)
        self._messages = Detail(classes="said")

    def compose(self) -> ComposeResult:
        """Lay out the fields, the result of the sign-in, and the button."""
        fields = self._profile, self._region, self._name_input, self._read_only
        for label, control in zip(("Profile", "Region", "Save as", "Access"), fields, strict=True):
            yield HorizontalGroup(Static(label, classes="label"), control, classes="field")
        yield self._messages
        yield HorizontalGroup(Button("Save and connect", variant="primary", compact=True), classes="buttons")

    def on_mount(self) -> None:
        """Try to sign in with the preselected profile and region."""
        self._sign_in()

    @on(Button.Pressed)
    @on(Input.Submitted)
    def submit(self) -> None:
        """Validate the region and the name, then post `SetupWanted`."""
        if key_queue_of(self).is_enter_held:
            return
        context = self._entered_context
        if not context.region:
            self.screen.set_focus(self._region)
            self._region.expanded = True
            return
        try:
            check_context_name(context.name)
        except HsmctlError as error:
            self.show_error(error)
            self.screen.set_focus(self._name_input)
        else:
            flags = Flags(context=context.name, profile=context.profile, region=context.region)
            prompts = self._profiles[context.profile or ""].prompts
            self.post_message(SetupWanted(flags, Answers(read_only=context.read_only), prompts=prompts))

    def show_error(self, error: HsmctlError) -> None:
        """Say why the context could not be saved."""
        self.workers.cancel_node(self)
        _show_lines(self._messages, _error_lines(error))

    def skip(self) -> None:
        """Start the UI with the chosen profile and region, without saving a context."""
        options = {"profile": self._entered_context.profile, "region": self._entered_context.region}
        self.post_message(Chosen(**{option: value for option, value in options.items() if value}))

    @property
    def _entered_context(self) -> Context:
        profile = str(self._profile.value) or None
        region = self._region.selection
        return Context(
            name=self._name_input.value.strip(),
            profile=profile,
            region=region,
            read_only=self._read_only.value,
        )

    @on(ChoiceList.Taken)
    def _next_field(self) -> None:
        self.app.call_later(self.screen.focus_next)  # after a drop-down list has taken the focus back

    @on(Choice.Chosen)
    @on(Select.Changed, "#profile")
    def _profile_changed(self) -> None:
        """Adapt the region and the proposed name to the new profile, and try to sign in.

        A name that the user typed stays, and so does a region from the environment.
        """
        profile = self._profiles[str(self._profile.value)]
        if self._name_input.value == self._proposed_name:
            self._name_input.value = self._proposed_name = _context_name(profile.name)
        if profile.region and not self._environment_region:
            self._region.value = profile.region
        self._sign_in()

    @on(Select.Changed)
    def _selection_changed(self) -> None:
        self._sign_in()

    @work(exclusive=True, description="")
    async def _sign_in(self) -> None:
        """Sign in and list the clusters, to show whether the choice works. Profiles that may prompt are not tried."""
        context = self._entered_context
        if self._profile_error_lines or not context.region:
            _show_lines(
                self._messages,
                self._profile_error_lines or [_line(Mark.UNPROVEN, "Choose the region of your clusters")],
            )
            return
        if self._profiles[context.profile or ""].prompts:
            _show_lines(
                self._messages, [_line(Mark.UNPROVEN, "Not tried yet: this profile may ask for a code or a password")]
            )
            return
        _show_lines(self._messages, [_line(Mark.PENDING, "Signing in")])
        await asyncio.sleep(_SIGN_IN_DELAY)
        lines: list[Spans] = []
        try:
            settings = load(Flags(profile=context.profile, region=context.region), self._command.environ)
            account = await call(lambda: self._command.open_connection(settings).account)
            account_id = (await call(account.caller)).account
            lines.append(_line(Mark.REPORTED, f"Signed in to account {account_id}"))
            _show_lines(self._messages, lines)
            names = [cluster.name or cluster.cluster_id for cluster in await call(account.clusters)]
            if names:
                lines.append(_line(Mark.REPORTED, f"{pluralize(len(names), 'cluster')} found: {list_names(names)}"))
            else:
                lines.append(_line(Mark.REPORTED, f"No cluster in {context.region} yet"))
        except HsmctlError as error:
            lines += _error_lines(error)
        _show_lines(self._messages, lines)


class _LabScenario(NamedTuple):
    """A state in which the lab can be started."""

    name: str
    says: str
    """The description that is shown while this scenario is selected."""
    fault: str = ""
    """The name of the lab fault to inject; empty for none."""
    key: str | None = None
    """The seed key that the fault is about."""
    seconds: float | None = None
    """How long the key has been missing. This must exceed the time that AWS may take to copy a key."""


_KEPT = "kept"
_HEALTHY = "healthy"
_IN_LAB = ShellContext(options={"--lab": True})
_EMPTY = "empty"
_SCENARIOS = {
    _KEPT: _LabScenario("The lab as you left it", "This machine has a lab already. Its keys and faults stay."),
    _HEALTHY: _LabScenario("A healthy cluster", "3 HSMs in 3 AZs with 200 keys. In the lab, L injects faults."),
    "key": _LabScenario(
        "A missing key",
        "One HSM lacks a key. Find it, then follow the next steps.",
        "key-missing",
        "db-kek-000",
        20 * 60,
    ),
    "client": _LabScenario(
        "A blocked client", "A client cannot reach the HSMs. Find the hop that blocks it.", "net-group"
    ),
    _EMPTY: _LabScenario("No cluster: create one", "Subnets and a client host. Press + there to create a cluster."),
}


class LabPanel(Panel):
    """A list of scenarios and a button that starts the lab with the selected one."""

    def __init__(self, command: Session) -> None:
        super().__init__("Try the lab", id="lab")
        self._connection = command.without_context
        exists = (self._connection.settings.lab_home / "context.toml").exists()
        left_out = _EMPTY if exists else _KEPT
        options = [FieldChoice(value, start.name) for value, start in _SCENARIOS.items() if value != left_out]
        preselected = _KEPT if exists else "key"
        self._scenario = ChoiceList(options, preselected)
        self._scenario.id = "scenario"
        self._messages = Detail(classes="said")
        self._button = Button("Start the lab", compact=True)

    def compose(self) -> ComposeResult:
        """Lay out the introduction, the scenarios, and the button."""
        yield Static("A cluster on this machine.\nEmulated: no AWS, no cost.", classes="field")
        yield Static("Start with", classes="label")
        yield self._scenario
        yield self._messages
        yield HorizontalGroup(self._button, classes="buttons")

    def on_mount(self) -> None:
        """Describe the preselected scenario."""
        self._describe()

    @on(Choice.Chosen)
    def _describe(self) -> None:
        if not self._button.disabled:
            _show_lines(self._messages, [((_SCENARIOS[self._scenario.value].says, TextRole.MUTED),)])

    @on(Button.Pressed)
    @on(ChoiceList.Taken)
    def submit(self) -> None:
        """Start the lab, unless it is starting."""
        if not self._button.disabled and not key_queue_of(self).is_enter_held:
            self.screen.set_focus(self._scenario)
            self._button.disabled = True
            self._start_lab()

    @work(description="")
    async def _start_lab(self) -> None:
        starting = _line(Mark.PENDING, "Starting the lab")
        _show_lines(self._messages, [starting])
        try:
            async for messages in stream(partial(self._prepare_lab, self._scenario.value)):
                # Show only the latest message, without its step number, and with --lab in any command that it suggests.
                message = in_context(messages[-1], _IN_LAB).lstrip(" 0123456789")
                _show_lines(self._messages, [starting, ((f"  {message}", TextRole.MUTED),)])
        except HsmctlError as error:
            error.hint = in_context(error.hint, _IN_LAB)
            _show_lines(self._messages, _error_lines(error))
            self._button.disabled = False
        else:
            self.post_message(Chosen(context=LAB))

    def _prepare_lab(self, scenario_name: str) -> Iterator[str]:
        """Start the lab, inject the scenario's fault, and yield progress messages. This runs on a thread.

        An existing lab keeps its options. For the scenarios `_EMPTY` and `_KEPT` the lab is only started: `empty=True`
        means that no cluster is created, and deletes nothing.

        Every other scenario gets a cluster. All earlier faults are cleared (`Clear(None)`), and the scenario's fault,
        if it has one, is injected with no time at which it heals. A fault about a key hits the second HSM, or the only
        one.
        """
        from hsmctl.lab_client.lab import LabRunner
        from hsmctl.lab_client.scenario import Clear, Inject, Scenario
        from hsmctl.lab_client.values import DEMO, LabFault, LabOptions

        lab = self._connection.use(LabRunner)
        scenario = _SCENARIOS[scenario_name]
        new_options = LabOptions() if scenario_name == _EMPTY else DEMO
        options = lab.status().options or new_options
        yield from lab.up(options, empty=scenario_name in (_EMPTY, _KEPT))
        if scenario_name not in (_EMPTY, _KEPT):
            steps: list[Clear | Inject] = [Clear(None)]
            if scenario.fault:
                hsm_number = None
                if scenario.key:
                    hsm_number = min(2, options.hsms)
                steps.append(
                    Inject(LabFault(name=scenario.fault, key=scenario.key, seconds=scenario.seconds), hsm_number, None)
                )
            for _ in lab.scenarios().play(Scenario(title=scenario.name, says="", steps=tuple(steps))):
                yield "preparing the scenario"  # its own lines would give the answer away


def key_line(keys: Mapping[str, str]) -> Content:
    """Return a footer that lists keyboard keys. `keys` maps each key to its label."""
    pairs = (((f" {key} ", TextRole.KEY), (f"{label} ", TextRole.PLAIN)) for key, label in keys.items())
    return content([[span for pair in pairs for span in pair]])


def _dropdown(names: Mapping[str, str], value: str | None) -> Select[str]:
    """Return a drop-down list. `names` maps each value to its label; a `value` of None preselects nothing."""
    options = [
        (Text(printable(name)), option_value) for option_value, name in names.items()
    ]  # typing finds Text, but not Content
    first = Select.NULL if value is None else value
    return _Dropdown(options, prompt="Choose", value=first, allow_blank=value is None, compact=True)


def _context_name(profile: str) -> str:
    name = context_name_for(profile)
    return "aws" if name == "default" else name


def _line(mark: Mark, text: str) -> Spans:
    return sign(mark), SPACE, (text, TextRole.PLAIN)


def _error_lines(error: HsmctlError) -> list[Spans]:
    return [_line(Mark.BAD, str(error)), (("  ", TextRole.PLAIN), (error.hint, TextRole.MUTED))]


def _show_lines(pane: Detail, lines: Sequence[Spans]) -> None:
    pane.draw(lambda room: [part for line in lines for part in wrap_spans(line, room.width)])
