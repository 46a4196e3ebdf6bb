"""Starts every system from its own Compose file, and sends it the requests of `ensemble demo`."""

import pytest

from support import cli, topology


@pytest.mark.parametrize("system", topology.SYSTEMS)
def test_system_starts_in_its_directory_and_passes_the_demo(containers, system):
    directory = (topology.ROOT / topology.file(system)[1]).parent
    up = 'cd "$0" && docker compose up --no-build --detach --wait'
    topology.run("sh", "-c", up, str(directory), TASKS_TOKEN="a token for this test")
    demo = [str(cli.build()), "demo", system, "--running"]
    print(topology.run(*demo, TASKS_TOKEN="a token for this test"))


# The fixture `docker` keeps the default ports free.
def test_all_systems_run_side_by_side_as_processes(docker, tmp_path):
    with cli.up("all", tmp_path):
        for system in topology.SYSTEMS:
            cli.ensemble(system, "status", "--timeout=60")


@pytest.mark.smoke
@pytest.mark.parametrize("system", topology.SYSTEMS)
def test_topology_has_its_own_console_image_and_mounts_no_files(system):
    services = topology.config(*topology.file(system), "--profile", "*")["services"]
    assert services["console"]["build"]["args"]["SYSTEMS"] == system
    assert services["console"]["image"] == f"localhost/ensemble/console:{system}"
    # Containers run as other users, who cannot read a checkout that was made with umask 077.
    for name, service in services.items():
        assert all(volume["type"] != "bind" for volume in service.get("volumes", [])), name
