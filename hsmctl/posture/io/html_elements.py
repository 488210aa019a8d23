"""Builds the HTML of the posture report from elements, so that text from AWS and HSMs is always escaped."""

from xml.etree.ElementTree import Element, SubElement, tostring

from hsmctl.base.text_format import printable

type Child = Element | str | None
"""The content of an element: another element, text, or None, which is left out."""


def tag(name: str, *children: Child, **attributes: object) -> Element:
    """Return an element with this content.

    In the names of attributes, a trailing underscore is dropped and any other becomes a hyphen: `class_` is `class`,
    and `text_anchor` is `text-anchor`.
    """
    element = Element(
        name, {keyword.rstrip("_").replace("_", "-"): str(value) for keyword, value in attributes.items()}
    )
    last_element: Element | None = None
    for child in children:
        if isinstance(child, str):
            text = printable(child)
            if last_element is None:
                element.text = (element.text or "") + text
            else:
                last_element.tail = (last_element.tail or "") + text
        elif child is not None:
            element.append(child)
            last_element = child
    return element


def page(title: str, style: str, *body: Child) -> str:
    """Return a whole HTML page with this CSS, and with a content security policy that forbids loading anything."""
    head = tag("head", tag("meta", charset="utf-8"), tag("title", title))
    policy = "default-src 'none'; style-src 'unsafe-inline'"
    SubElement(head, "meta", {"http-equiv": "Content-Security-Policy", "content": policy})
    SubElement(head, "meta", {"name": "viewport", "content": "width=device-width, initial-scale=1"})
    SubElement(head, "style").text = style
    return "<!DOCTYPE html>\n" + tostring(tag("html", head, tag("body", *body), lang="en"), "unicode", method="html")
