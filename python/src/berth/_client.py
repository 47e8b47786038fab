"""The client."""

import json
import os
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Self

from berth import errors, models
from berth._connection import Connection
from berth._job import JobHandle
from berth._model import to_json
from berth._queries import Paged, pages, watch
from berth._request import Request
from berth._settings import Settings, load_login
from berth.api import API

StrPath = str | os.PathLike[str]


class Client:
    """A connection to a cluster. It is safe for use by several threads.

    As in the CLI, arguments override the BERTH_ environment variables, which override the saved login. With `context`,
    the environment's address and credentials are ignored. `timeout` is the number of seconds that a server may be
    silent, other than in a stream or a blocking query.
    """

    def __init__(
        self,
        address: str = "",
        *,
        token: str = "",
        namespace: str = "",
        context: str = "",
        ca_cert: StrPath = "",
        client_cert: StrPath = "",
        client_key: StrPath = "",
        tls_server_name: str = "",
        timeout: float = 120,
    ) -> None:
        settings = Settings(
            address, token, os.fspath(ca_cert), os.fspath(client_cert), os.fspath(client_key), tls_server_name
        )
        if not context:
            settings = settings.or_environment()
        login = load_login(context, required=not settings.address)
        self._connection = Connection(settings, login, namespace or os.getenv("BERTH_NAMESPACE", ""), timeout)
        self.api = API(self._connection)
        """All operations of the API by service, such as `api.node.list_nodes()`."""

    @property
    def namespace(self) -> str:
        """The namespace of requests that name none: the configured one, the token's project, or "default"."""
        return self._connection.namespace

    def submit(
        self,
        spec: StrPath | Mapping[str, Any] | models.Job,
        variables: Mapping[str, object] | None = None,
        *,
        replace_disks: bool = False,
    ) -> JobHandle:
        """Submit a job, and return once the servers have stored it.

        `spec` is the path of a spec in HCL, JSON or YAML, a mapping in the JSON format of specs, or a Job. `variables`
        sets those of an HCL spec. The server parses the spec, which therefore cannot read files. A version that
        puts new disks in the place of a VM's existing ones is refused without `replace_disks`.
        """
        if isinstance(spec, str | os.PathLike):
            try:
                text, name = Path(spec).read_text(encoding="utf-8"), Path(spec).name
            except (OSError, UnicodeError) as error:
                raise errors.Invalid(f"cannot read the spec: {error}", "spec") from error
        else:
            text, name = json.dumps(to_json(spec), ensure_ascii=False), "spec.json"
        values = {key: _variable(value) for key, value in (variables or {}).items()}
        # The job stays JSON, so that it keeps the fields that only a newer server knows.
        parse = Request("POST", "/v1/jobs/parse", body={"text": text, "file": name, "variables": values})
        job = self._connection.call(dict[str, Any], parse)
        job["namespace"] = job.get("namespace") or self.namespace
        body = {"job": job, "replace_disks": True} if replace_disks else {"job": job}
        response = self._connection.call(models.RegisterJobResponse, Request("POST", "/v1/jobs", body=body))
        return JobHandle(self._connection, job["name"], job["namespace"], response.warnings)

    def job(self, name: str, namespace: str = "") -> JobHandle:
        """Return a handle for an existing job."""
        return JobHandle(self._connection, name, namespace or self.namespace)

    def watch[T](self, read: Callable[[int], T]) -> Iterator[T]:
        """Yield the result of a blocking query now, and whenever it may have changed.

        `read` makes one call with the index that it gets: `lambda index: client.api.node.list_nodes(index=index)`.
        """
        return watch(self._connection, read)

    def pages[Page: Paged](self, read: Callable[[str], Page]) -> Iterator[Page]:
        """Yield all pages of a list, such as `lambda token: client.api.job.list_jobs(page_token=token)`."""
        return pages(read)

    def close(self) -> None:
        """Close the connections."""
        self._connection.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


def _variable(value: object) -> str:
    """Return a value in the notation of `-var`: text, or an HCL expression in which text is not a template."""
    if isinstance(value, str | os.PathLike):
        return str(os.fspath(value))
    return json.dumps(value, ensure_ascii=False).replace("${", "$${").replace("%{", "%%{")
