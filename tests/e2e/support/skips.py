"""Makes an unexpected skip a failure in CI, where a missing tool would otherwise go unnoticed.

The reason for a skip has the form `NAME: REMEDY`, where NAME is what the test lacks. MAY_SKIP lists
the names that a CI machine is known to lack, separated by spaces. Every run ends with a list of the
tests that it skipped, because pytest.ini has `-ra`.
"""

import os

import pytest


def reject_unexpected_skip(report: pytest.TestReport | pytest.CollectReport):
    if not report.skipped or hasattr(report, "wasxfail") or os.environ.get("CI") != "true":
        return report
    reason = report.longrepr[2].removeprefix("Skipped: ")
    name = reason.partition(":")[0]
    if name not in os.environ.get("MAY_SKIP", "").split():
        report.outcome = "failed"
        report.longrepr = f"{reason}\nCI may skip this test only if MAY_SKIP contains '{name}'."
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    return reject_unexpected_skip((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return reject_unexpected_skip((yield))
