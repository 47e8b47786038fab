"""Exceptions. Each kind of problem that the API reports has a subclass of BerthError."""

from collections.abc import Sequence

from berth import models


class BerthError(Exception):
    """A problem that the server or the client has found.

    `field` locates it, `reason` is its cause and `remedy` its fix. `causes` lists the individual problems if there are
    several. A kind that this version does not know is raised as a plain BerthError.
    """

    kind = ""

    def __init__(self, reason: str, field: str = "", remedy: str = "", causes: Sequence[BerthError] = ()) -> None:
        super().__init__(reason)
        self.reason, self.field, self.remedy, self.causes = reason, field, remedy, list(causes)

    def __str__(self) -> str:
        text = f"{self.field}: {self.reason}" if self.field else self.reason
        if self.remedy:
            text += f"; {self.remedy}"
        return "\n  ".join([text, *map(str, self.causes)])


class Invalid(BerthError):
    """The request or a setting is wrong."""

    kind = "invalid"


class NotFound(BerthError):
    """The object does not exist."""

    kind = "not_found"


class Exists(BerthError):
    """The object already exists."""

    kind = "exists"


class Conflict(BerthError):
    """The object has changed, or is in a state that does not allow the request."""

    kind = "conflict"


class Unauthenticated(BerthError):
    """The token is missing or invalid, or the server's certificate is not trusted."""

    kind = "unauthenticated"


class Denied(BerthError):
    """The caller lacks a permission."""

    kind = "denied"


class Unavailable(BerthError):
    """A server or a node is unreachable, or there is no leader. A write may have been applied."""

    kind = "unavailable"


class Timeout(BerthError):
    """A time limit has expired. A write may have been applied."""

    kind = "timeout"


class Exhausted(BerthError):
    """A quota or a rate limit is exceeded."""

    kind = "exhausted"


class Unsupported(BerthError):
    """The server, the node or the driver lacks the feature."""

    kind = "unsupported"


class Canceled(BerthError):
    """The operation was cancelled."""

    kind = "canceled"


class Internal(BerthError):
    """The server has a bug, or its response is malformed."""

    kind = "internal"


_BY_KIND = {error.kind: error for error in BerthError.__subclasses__()}


class JobFailed(BerthError):
    """A job has failed or was stopped. `status` is its final status."""

    kind = "job_failed"
    status: models.JobStatus


def from_problem(problem: models.Problem) -> BerthError:
    """Return the exception for a problem."""
    causes = [from_problem(cause) for cause in problem.causes]
    error = _BY_KIND.get(problem.kind, BerthError)(problem.reason, problem.field_, problem.remedy, causes)
    error.kind = problem.kind
    return error
