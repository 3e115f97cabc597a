#!/usr/bin/env python3
"""Stands in for launchctl(1): runs a job from its property list, and keeps its state in HOME."""

import contextlib
import os
import plistlib
import signal
import subprocess
import sys
from pathlib import Path

# The keys of launchd.plist(5) that a job may use here, with their types.
KEYS = {
    "Label": str,
    "ProgramArguments": list,
    "EnvironmentVariables": dict,
    "RunAtLoad": bool,
    "KeepAlive": dict,
    "ExitTimeOut": int,
    "ProcessType": str,
    "StandardErrorPath": str,
}
DOMAIN = f"gui/{os.getuid()}"
LABEL, PID, STATUS = (Path.home() / name for name in ("label", "pid", "status"))


def bootstrap(domain, file):
    job = plistlib.loads(Path(file).read_bytes())
    assert domain == DOMAIN and not LABEL.exists()
    assert {key: type(value) for key, value in job.items()} == KEYS
    assert job["KeepAlive"] == {"SuccessfulExit": False}
    STATUS.unlink(missing_ok=True)
    started, starting = os.pipe()
    if os.fork():
        os.close(starting)
        os.read(started, 1)
        return
    for stream in range(3):
        os.dup2(os.open(os.devnull, os.O_RDWR), stream)
    with open(job["StandardErrorPath"], "a") as errors:
        variables = job["EnvironmentVariables"]
        process = subprocess.Popen(job["ProgramArguments"], env=variables, stderr=errors, cwd="/")
    PID.write_text(str(process.pid))
    LABEL.write_text(job["Label"])
    os.close(starting)
    STATUS.write_text(str(process.wait()))


def main(verb, *args):
    if verb == "bootstrap":
        return bootstrap(*args)
    if (verb, *args) == ("print", DOMAIN):
        return None
    if LABEL.with_suffix(".leaving").exists() and STATUS.exists():
        LABEL.with_suffix(".leaving").unlink()
        LABEL.unlink()
    if not LABEL.exists() or args[-1] != f"{DOMAIN}/{LABEL.read_text()}":
        return 113
    if verb == "print" and not STATUS.exists():
        print(f"\tstate = running\n\tpid = {PID.read_text()}")
    elif verb == "kickstart":
        print(PID.read_text())
    elif verb == "bootout":
        # As with launchd, the job stays loaded until its process has exited.
        LABEL.with_suffix(".leaving").touch()
        if not STATUS.exists():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(PID.read_text()), signal.SIGTERM)
    return None


sys.exit(main(*sys.argv[1:]))
