"""Prints every method that the official MCP and A2A SDKs know, each after its protocol."""

import importlib
import pkgutil
from collections.abc import Iterator
from types import ModuleType
from typing import get_args

import mcp_types
from a2a.compat.v0_3 import types as a2a_0_3
from a2a.server.routes.jsonrpc_dispatcher import JsonRpcDispatcher
from pydantic import BaseModel


def methods(module: ModuleType) -> Iterator[str]:
    for model in vars(module).values():
        if isinstance(model, type) and issubclass(model, BaseModel) and "method" in model.model_fields:
            yield from get_args(model.model_fields["method"].annotation)


for found in pkgutil.walk_packages(mcp_types.__path__, "mcp_types."):
    for name in methods(importlib.import_module(found.name)):
        print("mcp", name)
for name in [*methods(a2a_0_3), *JsonRpcDispatcher.METHOD_TO_MODEL]:
    print("a2a", name)
