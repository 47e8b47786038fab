"""The base classes of the generated models, and their JSON form."""

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from typing import Any, Self

import msgspec

# The server reads free-form objects, such as a resource's spec, as doubles.
MAX_EXACT_INTEGER = 2**53


class Model(msgspec.Struct, omit_defaults=True, repr_omit_defaults=True):
    """A message of the API. As in protobuf, a field with its default value is not sent."""


class OpenEnum(StrEnum):
    """An enum that keeps the values that a newer server has added."""

    @classmethod
    def _missing_(cls, value: object) -> Self | None:
        if not isinstance(value, str):
            return None
        member = str.__new__(cls, value)
        member._name_ = member._value_ = value
        return member


def to_json(value: Any) -> Any:
    """Return a value in protobuf's JSON mapping, as built-in types."""
    if isinstance(value, datetime) and value.tzinfo is None:
        value = value.astimezone()
    return _quote_large_integers(msgspec.to_builtins(value, enc_hook=_encode_mapping))


def _encode_mapping(value: object) -> object:
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"cannot send a value of the type {type(value).__name__}")


def _quote_large_integers(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _quote_large_integers(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_quote_large_integers(item) for item in value]
    return str(value) if isinstance(value, int) and abs(value) > MAX_EXACT_INTEGER else value


def decode[T](data: bytes, result: type[T]) -> T:
    """Decode a response, in which 64-bit numbers are strings."""
    return msgspec.json.decode(data, type=result, strict=False)
