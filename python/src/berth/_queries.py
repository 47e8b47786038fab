"""Repeated calls: blocking queries and pages."""

import time
from collections.abc import Callable, Iterator
from typing import Protocol

from berth import errors
from berth._connection import Connection

OUTAGE_DELAY = 1.0  # seconds


class Paged(Protocol):
    next_page_token: str


def watch[T](connection: Connection, read: Callable[[int], T], deadline: float = float("inf")) -> Iterator[T]:
    """Yield the results of a blocking query until a deadline. After the first result, outages are retried."""
    index = 0
    while True:
        try:
            result = read(index)
        except errors.Unavailable, errors.Timeout:
            if not index:
                raise
            time.sleep(OUTAGE_DELAY)
        else:
            # The index decreases when a snapshot is restored. 0 would not block.
            index = max(connection.last_response.index, 1)
            yield result
        if time.monotonic() >= deadline:
            return


def pages[Page: Paged](read: Callable[[str], Page]) -> Iterator[Page]:
    """Yield all pages of a list."""
    page = read("")
    yield page
    while page.next_page_token:
        page = read(page.next_page_token)
        yield page
