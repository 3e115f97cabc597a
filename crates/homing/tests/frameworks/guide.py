"""Reads the files and commands of the A2A guide, so that the story uses those very lines."""

import re
from pathlib import Path

PAGE = (Path(__file__).resolve().parents[4] / "docs/guides/a2a.md").read_text()
# `flow::guides` leaves the blocks after this comment to the story.
MARK = "<!-- not run: the story in tests/frameworks runs it -->"


def section(heading: str) -> str:
    return PAGE.split(f"# {heading}\n")[1].split("\n#")[0]


def files(heading: str) -> dict[str, str]:
    """Returns the files that a section has its reader save, by their names."""
    pattern = r"<!-- save as (\S+) -->\n```\w+\n(.*?)```"
    return dict(re.findall(pattern, section(heading), re.DOTALL))


def commands(heading: str) -> list[str]:
    """Returns a section's commands, without their prompts and a final `&`."""
    blocks = re.findall(MARK + r"\n```console\n(.*?)```", section(heading), re.DOTALL)
    return re.findall(r"^\w+\$ (.*?)(?: &)?$", "".join(blocks), re.MULTILINE)
