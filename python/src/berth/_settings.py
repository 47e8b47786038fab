"""The connection settings, from the same environment variables and saved logins as the CLI."""

import os
import re
import ssl
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from berth import errors

DEFAULT_CONTEXT = "default"


class Login(msgspec.Struct):
    """A login that `berth login` has saved."""

    address: str = ""
    ca_cert: str = ""  # PEM
    tls_server_name: str = ""
    namespace: str = ""
    token: str = ""
    client_cert: str = ""
    client_key: str = ""


@dataclass(frozen=True)
class Settings:
    """The settings from arguments and the environment, which override those of a saved login."""

    address: str = ""
    token: str = field(default="", repr=False)
    ca_cert: str = ""  # a path
    client_cert: str = ""
    client_key: str = ""
    tls_server_name: str = ""

    def or_environment(self) -> Settings:
        """Return these settings, with the environment's values for the empty ones."""
        return Settings(
            self.address or os.getenv("BERTH_ADDR", ""),
            self.token or os.getenv("BERTH_TOKEN", ""),
            self.ca_cert or os.getenv("BERTH_CACERT", ""),
            self.client_cert or os.getenv("BERTH_CLIENT_CERT", ""),
            self.client_key or os.getenv("BERTH_CLIENT_KEY", ""),
            self.tls_server_name or os.getenv("BERTH_TLS_SERVER_NAME", ""),
        )

    def uses_tls(self, login: Login) -> bool:
        """Report whether the settings enable TLS for an address without a scheme."""
        return any((self.ca_cert, self.client_cert, self.client_key, login.ca_cert, login.client_cert))

    def tls_context(self, login: Login) -> ssl.SSLContext:
        """Return a context that trusts the configured CA, or else the system's."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        cert, key = self.client_cert or login.client_cert, self.client_key or login.client_key
        if bool(cert) != bool(key):
            raise errors.Invalid("only one of the two is set", "client_cert, client_key", "set both or neither")
        try:
            if self.ca_cert:
                context.load_verify_locations(cafile=self.ca_cert)
            elif login.ca_cert:
                context.load_verify_locations(cadata=login.ca_cert)
            else:
                context.load_default_certs()
        except OSError as error:
            raise errors.Invalid(f"cannot load the CA certificate: {error}", self.ca_cert or "saved login") from error
        try:
            if cert:
                context.load_cert_chain(cert, key)
        except OSError as error:
            raise errors.Invalid(f"cannot load the client certificate and its key: {error}", cert) from error
        return context


def _default_login_path() -> Path:
    if path := os.getenv("BERTH_LOGIN_FILE"):
        return Path(path)
    return Path(os.getenv("XDG_CONFIG_HOME") or Path.home() / ".config", "berth", "login.json")


def _read(path: Path) -> bytes:
    # HOME may be another user's, as after su.
    return path.read_bytes() if os.access(path, os.F_OK) else b""


def load_login(context: str, *, required: bool) -> Login:
    """Return the login of a context, by default the current one.

    If `required` is set, a context other than the default must exist, because the default address is probably
    another cluster.
    """
    path = _default_login_path()
    directory = path.with_name(path.name.removesuffix(".json") + ".d")
    try:
        context = context or os.getenv("BERTH_CONTEXT") or _read(directory / "current").decode().strip()
        context = context or DEFAULT_CONTEXT
        if not re.fullmatch(r"\w[\w.-]{0,63}", context, re.ASCII):
            raise errors.Invalid(f"invalid context name {context!r}", "context")
        if context != DEFAULT_CONTEXT:
            path = directory / f"{context}.json"
        login = msgspec.json.decode(_read(path) or b"{}", type=Login)
    except (OSError, UnicodeError, msgspec.DecodeError) as error:
        remedy = "delete the file and run `berth login`"
        raise errors.Invalid(f"cannot read the saved login: {error}", str(path), remedy) from error
    if required and context != DEFAULT_CONTEXT and not login.address:
        raise errors.NotFound(f"context {context!r} not found", "context", "list them with `berth context list`")
    return login
