"""The fixtures that all end-to-end tests share.

A fixture registers its teardown before it starts a container. So the container is also removed when
the start fails, and it still exists when the report of a failure collects the logs.
"""

import signal

import pytest

from support import cli, manifests, pods, rotel, system, topology
from support.wait import wait_until


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--all", action="store_true", help="also run the tests that are marked long")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leaves out the long tests, except with `--all`."""
    if not config.getoption("--all"):
        long = [item for item in items if item.get_closest_marker("long")]
        config.hook.pytest_deselected(items=long)
        items[:] = [item for item in items if item not in long]


def pytest_configure() -> None:
    """Treats SIGTERM like Ctrl-C, after which pytest tears down all fixtures."""

    def interrupt(*_) -> None:
        # A second signal must not interrupt the teardown.
        signal.signal(signal.SIGTERM, lambda *_: None)
        raise KeyboardInterrupt

    signal.signal(signal.SIGTERM, interrupt)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function):
    """Adds the last logs of all containers to the report of a failure."""
    report = yield
    if report.failed and "docker" in item.fixturenames and (logs := topology.last_logs()):
        report.sections.append(("Last logs of the containers", logs))
    return report


@pytest.fixture(scope="session")
def docker():
    """Reserves the default ports, and removes the containers of this run and of earlier ones."""
    with topology.reserved_ports():
        topology.remove()
        yield
        topology.remove()


@pytest.fixture(scope="session")
def images(docker) -> None:
    """Builds the images and the command line, so that no compiler slows down containers later."""
    topology.build()
    cli.build()


@pytest.fixture
def containers(request, images) -> None:
    """Removes all containers after the test."""
    request.addfinalizer(topology.remove)


@pytest.fixture(scope="module")
def module_containers(request, images) -> None:
    """Removes all containers after the last test of the module."""
    request.addfinalizer(topology.remove)


@pytest.fixture
def running(containers):
    """The context manager `system.running`."""
    return system.running


@pytest.fixture(scope="module")
def overlay(module_containers) -> None:
    """Runs the overlay, the console and a collector."""
    export = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4317",
        "OTEL_METRIC_EXPORT_INTERVAL": "1000",
    }
    topology.compose("up", "--detach", "--no-build", **export)
    rotel.start()
    services = topology.config()["services"]
    wait_until("every container is healthy", lambda: topology.healthy(services))


@pytest.fixture
def deploy(request, images, tmp_path):
    """A function that returns the pods of a kustomize overlay. They share one network."""
    request.addfinalizer(topology.remove_extra)
    topology.run("docker", "network", "create", "--subnet", f"{pods.SUBNET}.0/24", pods.NETWORK)
    return lambda overlay: pods.Pods(manifests.render(overlay), tmp_path)
