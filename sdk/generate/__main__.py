"""Generates the SDKs' models and error catalogues from spec/openapi/local.json."""

import argparse
import sys
from pathlib import Path

import document

import go
import python
import typescript

SDK = Path(__file__).resolve().parent.parent
LANGUAGES = [go.render, python.render, typescript.render]


def main() -> int:
    """Writes the files that are out of date or, with --check, reports them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if a file is out of date")
    check = parser.parse_args().check
    api = document.read(SDK.parent / "spec/openapi/local.json")
    status = 0
    for render in LANGUAGES:
        for name, text in render(api).items():
            path = SDK / name
            if path.exists() and path.read_text(encoding="utf-8") == text:
                continue
            if check:
                print(f"sdk/{name} is out of date; run: cargo xtask generate")
                status = 1
            else:
                path.write_text(text, encoding="utf-8")
                print(f"wrote sdk/{name}")
    return status


if __name__ == "__main__":
    sys.exit(main())
