"""Checks the console's page in Chromium."""

import re
import subprocess

from harness import LONGEST_CHECK, CheckFailed, check

# `--workspace` selects the same features as `cargo test`, so that nothing is compiled again.
COMMAND = ["cargo", "test", "--locked", "--workspace", "--test", "browser"]


@check("console: the page works in Chromium", phase="end")
def page() -> str:
    run = subprocess.run(
        COMMAND, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=LONGEST_CHECK
    )
    if run.returncode != 0:
        raise CheckFailed(run.stdout[-30000:])
    times = re.findall(r"^ok +([\d.]+ s)  (\w+)$", run.stdout, re.MULTILINE)
    return ", ".join(f"{name} {time}" for time, name in times)
