"""Supplies schemathesis with signed records and existing agent IDs. Loaded through SCHEMATHESIS_HOOKS."""
import os
from pathlib import Path

import schemathesis
from hypothesis import strategies as st

FOLDER = Path(os.environ["FUZZER_DATA"])
SIGNED = sorted(path.read_bytes() for path in FOLDER.glob("*.cose"))
KEYS = (FOLDER / "keys.txt").read_text().split()

schemathesis.openapi.media_type("application/cose", st.sampled_from(SIGNED) | st.binary(max_size=1200))


@schemathesis.serializer("application/cose", "application/vnd.ipfs.ipns-record")
def signed(ctx: object, value: object) -> bytes:
    return value if isinstance(value, bytes) else str(value).encode()


@schemathesis.hook
def map_path_parameters(ctx: object, path_parameters: dict[str, object] | None) -> dict[str, object] | None:
    for name in ("id", "name", "owner", "agent"):
        text = (path_parameters or {}).get(name)
        # Replace about half of the values, deterministically.
        if isinstance(text, str) and len(text) % 2:
            path_parameters[name] = KEYS[sum(map(ord, text)) % len(KEYS)]
    return path_parameters
