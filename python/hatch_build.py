"""The build hook, which generates berth.api and berth.models."""

import runpy
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class GenerateHook(BuildHookInterface[Any]):
    """Generates the modules for a wheel, and copies the OpenAPI document into a source distribution."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Run before each build."""
        root = Path(self.root)
        document = root / "openapi.json"
        if not document.exists():
            document = root.parent / "server" / "internal" / "core" / "api" / "openapi.json"
        if self.target_name == "sdist":
            build_data["force_include"][str(document)] = "openapi.json"
        else:
            runpy.run_path(str(root / "generate.py"))["generate"](document, root / "src" / "berth")
