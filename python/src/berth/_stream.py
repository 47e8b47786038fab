"""Streamed responses, and the conversion of HTTP failures to exceptions."""

import contextlib
import ssl
from collections.abc import Callable, Iterable, Iterator
from typing import Self

import httpx
import msgspec

from berth import errors, models
from berth._model import decode


class Stream[T]:
    """An iterator over the items of a response. Close it, or use `with`, to stop before its end.

    Closing the stream of an operation in progress may cancel the operation. A stream that breaks raises an exception.
    """

    def __init__(self, response: httpx.Response, items: Callable[[Iterator[bytes]], Iterator[T]]) -> None:
        self._response = response
        self._items = items(response.iter_bytes())

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        try:
            with converting_errors(self._response.url):
                return next(self._items)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Release the connection."""
        self._items = iter(())
        self._response.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


def frames[T](chunks: Iterable[bytes], frame: type[T]) -> Iterator[T]:
    """Decode one message from each line, and raise the problem that ends a failed stream."""
    pending = b""
    for chunk in chunks:
        *lines, pending = (pending + chunk).split(b"\n")
        for line in lines:
            if line.startswith(b'{"error":') and (error := problem_in(line)):
                raise error
            yield decode(line, frame)
    if pending:
        raise problem_in(pending) or errors.Unavailable("the stream ended within a message")


class _ErrorBody(msgspec.Struct, forbid_unknown_fields=True):
    error: models.Problem


def problem_in(body: bytes) -> errors.BerthError | None:
    """Return the exception for a body that consists of a problem."""
    try:
        return errors.from_problem(decode(body, _ErrorBody).error)
    except msgspec.DecodeError:
        return None


class ConnectFailed(errors.Unavailable):
    """No connection was established, so the request had no effect."""


@contextlib.contextmanager
def converting_errors(url: httpx.URL) -> Iterator[None]:
    """Raise failures of the connection and malformed responses as BerthError."""
    server = f"{url.scheme}://{url.netloc.decode()}"
    try:
        yield
    except (httpx.ConnectError, httpx.ConnectTimeout, httpx.ProxyError) as error:
        cause: BaseException | None = error
        while cause and not isinstance(cause, ssl.SSLCertVerificationError):
            cause = cause.__cause__ or cause.__context__
        if cause:
            raise errors.Unauthenticated(str(error), server, "check BERTH_CACERT and BERTH_TLS_SERVER_NAME") from error
        raise ConnectFailed(f"cannot reach the HTTP API: {error}", server, "check BERTH_ADDR") from error
    except httpx.TimeoutException as error:
        raise errors.Timeout("the server did not respond in time", server) from error
    except httpx.RequestError as error:
        raise errors.Unavailable(f"the connection to the server was lost: {error}", server) from error
    except msgspec.DecodeError as error:
        raise errors.Internal(f"malformed response: {error}", server) from error
