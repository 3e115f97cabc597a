"""Runs the real Codex, Claude Code and Gemini CLI against a scripted model.

Each has an empty home, a made-up key, and a configuration folder that only a variable names.
"""

import asyncio
import json
import os
import socket
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Self

from fleet import Agent
from processes import WAIT_LIMIT_SECONDS, output, start
from scripted_model import Model, Step

PACKAGES = Path(os.environ["HOMING_ASSISTANT_TOOLS"]) / "node_modules"
KEY = "made-up-key"
PROMPT = "Use the tools."

assert [name for _, name in socket.if_nameindex()] == ["lo"], "assistants must have no route out"


class Assistant(ABC):
    client: str
    """Its name for `mcp install --client`."""
    folder_variable: str

    def __init__(self) -> None:
        home = Path(self.client).resolve()
        self.folder = home / "profile"
        self.folder.mkdir(parents=True)
        self.variables = {"HOME": str(home), self.folder_variable: str(self.folder)}

    @abstractmethod
    def launch(self, url: str) -> tuple[list[str], dict[str, str]]:
        """Returns the command and the variables for one conversation with the model at `url`."""

    async def install(self, agent: Agent, *flags: str) -> None:
        command = [*agent.command, "mcp", "install", "--client", self.client, *flags]
        assert await output(command, **self.variables), "see commands.log"

    async def converse(self, *steps: Step) -> Model:
        """Has the model make these calls, and returns it with what it has seen."""
        with Model(list(steps)) as model:
            command, variables = self.launch(model.url)
            process = await start(self.client, command, **self.variables, **variables)
            printed, _ = await asyncio.wait_for(process.communicate(b"\n"), WAIT_LIMIT_SECONDS)
            model.shutdown()
        assert process.returncode == 0, f"{printed.decode()}; see {self.client}.log"
        assert len(model.results) == len(steps), (self.client, model.results, model.offered)
        return model


class Codex(Assistant):
    """Has no approvals, so it runs only what is marked as read-only."""

    client = "codex"
    folder_variable = "CODEX_HOME"

    def launch(self, url: str) -> tuple[list[str], dict[str, str]]:
        provider = f'model_providers.local={{name="local",base_url="{url}/v1",env_key="MODEL_KEY"}}'
        command = [f"{PACKAGES}/.bin/codex", "exec", "--skip-git-repo-check", "--model=scripted"]
        for setting in (provider, "model_provider=local", "analytics.enabled=false"):
            command += ["--config", setting]
        return [*command, "--disable=plugins", PROMPT], {"MODEL_KEY": KEY}


class ClaudeCode(Assistant):
    client = "claude-code"
    folder_variable = "CLAUDE_CONFIG_DIR"

    def offer_first_lists(self) -> Self:
        """Has its first request offer each server's first list, also on a busy machine."""
        self.variables["ENABLE_TOOL_SEARCH"] = "false"
        self.variables["MCP_CONNECTION_NONBLOCKING"] = "false"
        self.variables["MCP_CONNECT_TIMEOUT_MS"] = str(int(WAIT_LIMIT_SECONDS * 1000))
        return self

    def launch(self, url: str) -> tuple[list[str], dict[str, str]]:
        program = f"{PACKAGES}/@anthropic-ai/claude-code/cli-wrapper.cjs"
        return ["node", program, "--print", PROMPT, "--allowedTools=mcp__homing-tools"], {
            "ANTHROPIC_BASE_URL": url,
            "ANTHROPIC_API_KEY": KEY,
            "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
        }


class Gemini(Assistant):
    client = "gemini"
    folder_variable = "GEMINI_CLI_HOME"

    def __init__(self) -> None:
        super().__init__()
        settings = {
            "security": {"auth": {"selectedType": "gemini-api-key"}},
            "privacy": {"usageStatisticsEnabled": False},
            "general": {"enableAutoUpdate": False, "enableAutoUpdateNotification": False},
        }
        (self.folder / ".gemini").mkdir()
        (self.folder / ".gemini/settings.json").write_text(json.dumps(settings))

    def launch(self, url: str) -> tuple[list[str], dict[str, str]]:
        flags = ["--model=scripted", "--allowed-tools=mcp_homing-tools_*", "--prompt", PROMPT]
        return [f"{PACKAGES}/.bin/gemini", *flags], {
            "GOOGLE_GEMINI_BASE_URL": url,
            "GEMINI_API_KEY": KEY,
            "GEMINI_CLI_TRUST_WORKSPACE": "true",
            "GEMINI_CLI_NO_RELAUNCH": "true",
            "METADATA_SERVER_DETECTION": "none",
        }
