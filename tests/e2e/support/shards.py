"""Splits the selected tests between machines, so that each one finishes within its time limit.

Neighboring tests take about as long as each other, so dealing them out in turn balances the shards
without a record of their durations.
"""

import argparse
import re

import pytest


def parse_shard(text: str) -> slice:
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"expected K/N with K from 1 to N, but got '{text}'")
    return slice(int(match[1]) - 1, None, int(match[2]))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--shard", type=parse_shard, default="1/1", metavar="K/N", help="run part K of N"
    )


# Runs last, after `-k` and `-m` have selected the tests.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected = items[config.getoption("--shard")]
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = selected
