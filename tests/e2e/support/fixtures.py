"""The fixtures that all end-to-end tests share.

A fixture registers its teardown before it starts a container. So the container is also removed when
the start fails, and it still exists when the report of a failure collects the logs.
"""

import os
import signal

import pytest

from support import cli, image, kubernetes, programs, rotel, system, topology
from support.wait import wait_until

# The image with the programs of `cargo test`.
PROGRAMS = "localhost/ensemble-e2e/programs:dev"
# The systems that smoke tests start in containers.
SMOKE_SYSTEMS = ["overlay", "raft", "chord", "tasks"]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--all", action="store_true", help="run all tests, with optimized images")
    parser.addoption("--pull", action="store_true", help="also run tests that pull public images")


def each_system(*, smoke: list[str]):
    """Runs a test once for each system, and makes it a smoke test for some of them."""
    marks = dict.fromkeys(smoke, pytest.mark.smoke)
    rows = [pytest.param(name, marks=marks.get(name, ())) for name in topology.SYSTEMS]
    return pytest.mark.parametrize("system", rows)


def is_smoke_run(config: pytest.Config) -> bool:
    """Whether only the smoke tests run, because no option, word or path selects others."""
    return not any(config.getoption(name) for name in ("--all", "keyword", "file_or_dir", "lf"))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Marks the tests that need a cluster, and selects the smoke tests."""
    for item in items:
        if "namespace" in item.fixturenames:
            item.add_marker("cluster")
    if is_smoke_run(config):
        others = [item for item in items if not item.get_closest_marker("smoke")]
        config.hook.pytest_deselected(items=others)
        items[:] = [item for item in items if item not in others]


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
    if report.failed and report.when == "call" and "namespace" in item.funcargs:
        report.sections.append(("Last logs of the pods", item.funcargs["namespace"].last_logs()))
    return report


@pytest.fixture(scope="session", autouse=True)
def ensemble_home(tmp_path_factory):
    """Gives `ensemble` a directory of its own, so that the user's cluster is not affected."""
    home = tmp_path_factory.mktemp("home")
    os.environ["ENSEMBLE_HOME"] = str(home)
    os.environ.pop("ENSEMBLE_NAME", None)
    return home


@pytest.fixture(scope="session")
def docker():
    """Reserves the default ports, and removes the containers of this run and of earlier ones."""
    with topology.reserved_ports(), topology.reserved_subnet():
        topology.remove()
        yield
        topology.remove()


@pytest.fixture(scope="session")
def images(request, docker) -> list[str]:
    """Builds the images and the command line, so that no compiler slows down containers later.
    Only `--all` compiles inside Docker. Otherwise the images get the programs of `cargo test`.
    Returns the systems that have images."""
    directory = cli.build().parent
    if not request.config.getoption("--all"):
        image.import_roles(PROGRAMS, directory)
        request.addfinalizer(lambda: topology.run("docker", "rmi", PROGRAMS))
        # docker/base.yaml reads it, so it also applies to a test's `docker compose up --build`.
        os.environ["IMAGE_PROGRAMS"] = PROGRAMS
    systems = SMOKE_SYSTEMS if is_smoke_run(request.config) else topology.SYSTEMS
    topology.build(*systems)
    return systems


@pytest.fixture(scope="session")
def public_images(request) -> None:
    """Skips the test unless it may pull images from Docker Hub."""
    if not request.config.getoption("--pull"):
        pytest.skip("public-images: add --pull to pull them")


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
def exported_spans(docker, tmp_path, monkeypatch):
    """Runs rotel, and makes the next local cluster send example requests and export to it. Returns
    a function that lists the spans so far."""
    grpc, http = (f"127.0.0.1:{programs.free_port()}" for _ in range(2))
    options = ["--otlp-grpc-endpoint", grpc, "--otlp-http-endpoint", http, *rotel.PRINT_SPANS]
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://{grpc}")
    monkeypatch.setenv("CONSOLE_TRAFFIC", "on")
    with programs.Process(tmp_path / "rotel.log", rotel.program(), "start", *options) as collector:
        yield lambda: rotel.spans(collector.lines())


@pytest.fixture(scope="session")
def cluster_images(request) -> None:
    """Loads the images into the Kubernetes cluster. Skips the test if there is none."""
    # Never ~/.kube/config by default, which may be a cluster in production.
    if not os.environ.get("KUBECONFIG"):
        pytest.skip("kubernetes: set KUBECONFIG to a test cluster; see k8s/README.md")
    if not (loader := kubernetes.loader()):
        pytest.skip("kubernetes: use a kind cluster, or set E2E_LOAD_IMAGES; see k8s/README.md")
    systems = request.getfixturevalue("images")
    topology.run("scripts/images", *systems, "console", "--no-build", "--load", loader)


@pytest.fixture
def namespace(request, cluster_images, tmp_path) -> kubernetes.Namespace:
    """A new namespace in the Kubernetes cluster, which is deleted after the test."""
    created = kubernetes.Namespace(tmp_path)
    request.addfinalizer(created.delete)
    created.create()
    return created
