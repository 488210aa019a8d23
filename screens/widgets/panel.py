"""The building blocks of every screen's layout: titled panels, and the containers that arrange them.

Sizes and directions are set in the style sheets, which select these classes by name and by the CSS classes mentioned
below.
"""

from typing import Self

from textual.content import Content
from textual.geometry import Region
from textual.widget import Widget

from hsmctl.base.text_format import printable


class Area(Widget):
    """A container that draws only its background."""

    BLANK = True


class LastRow(Area):
    """The bottom row of panels, which gets the height that is left."""

    def on_resize(self) -> None:
        """Hide the panels if not one line fits inside them: an empty frame would suggest that there is no data."""
        for panel in self.children:
            panel.visible = self.size.height > 2


class Split(Area):
    """A list and its details. They stand side by side from 160 columns on, with the class `-beside` from 100.

    Above its details, a `-fitted` list is only as high as its rows. A list without details is `-alone`.
    """


class Panel(Widget):
    """A frame with a title. The note at its lower right names the source, or counts the rows."""

    _edge: Region | None = None
    """The border line that the next refresh has to draw; None for a normal refresh. Setting Textual's `border_title` or
    `border_subtitle` calls `refresh`, which uses and clears this. Coordinates are relative to the content inside the
    border, so the upper border is row -1 and the lower one is the outer height less 2."""

    def __init__(self, title: str, *children: Widget, note: str = "", id: str | None = None, classes: str = "") -> None:
        super().__init__(*children, id=id, classes=classes)
        self._title = ""
        self._note = ""
        self.entitle(title)
        self.note(note)

    def entitle(self, title: str) -> None:
        """Set the title, redrawing only the upper border."""
        if title != self._title:
            self._title = title
            self._edge = Region(-1, -1, self.outer_size.width, 1)
            self.border_title = Content(printable(title))

    def note(self, note: str) -> None:
        """Set the note, redrawing only the lower border."""
        if note != self._note:
            self._note = note
            self._edge = Region(-1, self.outer_size.height - 2, self.outer_size.width, 1)
            self.border_subtitle = Content(printable(note))

    def refresh(self, *regions: Region, repaint: bool = True, layout: bool = False, recompose: bool = False) -> Self:
        """Redraw; after a new title or note, only that border line.

        Both change with every cursor move, and Textual would redraw the panel's content too.
        """
        if self._edge:
            regions = (self._edge,)
        self._edge = None
        return super().refresh(*regions, repaint=repaint, layout=layout, recompose=recompose)

    def on_descendant_focus(self) -> None:
        """Brighten the frame. `:focus-within` would restyle all that is inside it."""
        self.add_class("-focused")

    def on_descendant_blur(self) -> None:
        """Dim the frame."""
        self.remove_class("-focused")
