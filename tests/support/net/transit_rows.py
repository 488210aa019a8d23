"""Attachments and routes of the transit gateway in a scenario."""

from support.net.connectivity import Document


def routes(document: Document) -> list[Document]:
    """The routes of the one transit gateway route table."""
    found: list[Document] = document["snapshot"]["TgwRoutes"]["tgw-rtb-1"]
    return found
