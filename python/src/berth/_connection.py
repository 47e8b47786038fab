"""Requests to a cluster: credentials, failover and retries."""

import re
import threading
import time
from functools import cached_property

import httpx
import msgspec

from berth import errors, models
from berth._model import decode
from berth._request import Request
from berth._server import CONNECT_TIMEOUT, select_servers
from berth._settings import Login, Settings
from berth._stream import ConnectFailed, Stream, converting_errors, frames, problem_in

RETRY_FOR = 10.0  # seconds, which outlasts an election
MAX_WAIT = 600.0  # seconds; the server's limit for a blocking query

# Errors that do not come from Berth, but from a proxy in front of it.
_PROXY_ERRORS: dict[int, type[errors.BerthError]] = {
    401: errors.Unauthenticated,
    403: errors.Denied,
    502: errors.Unavailable,
    503: errors.Unavailable,
    504: errors.Timeout,
}


class _LastResponse(threading.local):
    index = 0


class Connection:
    """Sends requests to the first server that answers. It is safe for use by several threads."""

    def __init__(self, settings: Settings, login: Login, namespace: str, timeout: float) -> None:
        self._servers, login = select_servers(settings, login)
        token = (settings.token or login.token).strip()
        if not (token.isascii() and token.isprintable()):
            raise errors.Invalid("malformed token: it contains characters that are not printable ASCII", "token")
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        # A saved login has its project as its namespace already.
        self._namespace = namespace or login.namespace or ("" if settings.token else "default")
        self._timeout = timeout
        self._current = 0
        self._connected = False
        self.last_response = _LastResponse()

    @cached_property
    def namespace(self) -> str:
        """The namespace of requests that name none."""
        return self._namespace or own_project(self.call(models.Caller, Request("GET", "/v1/auth/caller"))) or "default"

    def in_namespace[Item: (models.Job, models.Variable)](self, item: Item | None) -> Item | None:
        """Return an item with the default namespace, unless it has one."""
        return msgspec.structs.replace(item, namespace=self.namespace) if item and not item.namespace else item

    def call[T](self, result: type[T], request: Request) -> T:
        """Return the result of a request."""
        response = self._send(request, "application/json", self._read_timeout(request), stream=False)
        self.last_response.index = int(response.headers.get("Berth-Index", 0))
        with converting_errors(response.url):
            return decode(response.content, result)

    def stream[T](self, frame: type[T], request: Request) -> Stream[T]:
        """Start a request whose response is a sequence of messages."""
        response = self._send(request, "application/x-ndjson", None, stream=True)
        return Stream(response, lambda chunks: frames(chunks, frame))

    def download(self, request: Request) -> Stream[bytes]:
        """Start a request whose response is raw bytes."""
        return Stream(self._send(request, "*/*", None, stream=True), iter)

    def close(self) -> None:
        """Close the connections to all servers."""
        for server in self._servers:
            server.close()

    def _read_timeout(self, request: Request) -> float | None:
        if request.content is not None:
            return None  # the server may convert an upload before it responds
        wait = request.query.get("wait") or (request.body.get("wait") if isinstance(request.body, dict) else None)
        if seconds := re.fullmatch(r"(\d+(?:\.\d+)?)s", str(wait)):
            return self._timeout + float(seconds[1])
        return self._timeout + (MAX_WAIT if wait or request.query.get("index") else 0)

    def _send(self, request: Request, accept: str, read_timeout: float | None, *, stream: bool) -> httpx.Response:
        """Send a request, and repeat it only if that cannot apply a write twice."""
        timeout = httpx.Timeout(self._timeout, connect=CONNECT_TIMEOUT, read=read_timeout)
        deadline, delay, untried = time.monotonic() + RETRY_FOR, 0.1, len(self._servers)
        while True:
            current = self._current
            try:
                response = self._servers[current].send(
                    request.verb,
                    request.path,
                    params=request.parameters(),
                    json=request.json(),
                    content=request.content,
                    headers=self._headers | {"Accept": accept},
                    timeout=timeout,
                )
                self._connected = True
                return _checked(response, request, stream=stream)
            except errors.Timeout:
                self._current = (current + 1) % len(self._servers)
                raise
            except errors.Unavailable as error:
                self._current, untried = (current + 1) % len(self._servers), untried - 1
                if request.verb != "GET" and not isinstance(error, ConnectFailed):
                    raise
                if untried > 0:
                    continue
                # Before the first response, the address is probably wrong.
                if not self._connected or time.monotonic() + delay > deadline:
                    raise
            except errors.Exhausted as error:
                if error.field != "rate_limit" or request.content is not None or time.monotonic() + delay > deadline:
                    raise
            time.sleep(delay)
            delay = min(2 * delay, 1)


def _checked(response: httpx.Response, request: Request, *, stream: bool) -> httpx.Response:
    """Raise a response's problem. The body is read unless it is a successful stream."""
    if stream and response.is_success:
        return response
    try:
        with converting_errors(response.url):
            body = response.read()
    finally:
        response.close()
    if response.is_success:
        return response
    if error := problem_in(body):
        raise error
    if response.status_code in request.also:
        return response
    reason = f"unexpected response: status {response.status_code}: {response.text.strip()[:200]!r}"
    raise _PROXY_ERRORS.get(response.status_code, errors.BerthError)(reason, request.path)


def own_project(caller: models.Caller) -> str:
    """Return a caller's only project, provided that the caller can at most read elsewhere.

    Any owner can add a user to a project, which must not redirect that user's secrets.
    """
    rules = caller.permissions.namespaces if caller.permissions else []
    if len(caller.projects) != 1 or any(r.name != caller.projects[0] and r.capabilities != ["read"] for r in rules):
        return ""
    return caller.projects[0]
