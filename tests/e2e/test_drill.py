"""A blind drill for the alerts. A seed picks a system, a namespace and one or two real faults, and
the critical alerts must name exactly the faulty processes and links. Prometheus runs in real time,
with the rules as we ship them.

Each day has its own seeds. `DRILL_SEEDS=7,8 scripts/e2e -k drill` runs others.
"""

import contextlib
import dataclasses
import datetime
import errno
import json
import os
import pathlib
import random
import signal
import threading
import time

import pytest

from support import link, prometheus, topology
from support.wait import wait_until

TODAY = datetime.datetime.now(datetime.UTC).toordinal()
SEEDS = os.environ.get("DRILL_SEEDS", ",".join(f"{TODAY}{each}" for each in range(6))).split(",")
# The alert that each kind of fault must raise.
ALERTS = {
    "kill": "ProcessDown",
    "freeze": "ProcessDown",
    "crash_loop": "ProcessRestarting",
    "fill_disk": "DiskFull",
    "isolate": "ProcessUnreachable",
    "lose_packets": "ProcessSlow",
    "delay": "ProcessSlow",
    "cut_link": "LinkDown",
    "degrade_link": "LinkSlow",
}
HOSTS = ("host-1", "host-2")
DISK_MIB = 128
LOSS = ["-m", "statistic", "--mode", "random", "--probability", "0.25"]


@dataclasses.dataclass(frozen=True)
class Fault:
    kind: str
    # A service, or the two ends of a link in alphabetical order.
    victims: tuple[str, ...]


def possible_faults(system: str, services: dict) -> list[Fault]:
    faults = []
    processes = sorted(services.keys() - {"console", *HOSTS})
    for name in processes:
        kinds = ["kill", "freeze", "crash_loop"]
        # The overlay's processes share their host's network.
        if "network_mode" not in services[name]:
            kinds += ["isolate", "lose_packets", "delay"]
        if any(volume["target"] == "/data" for volume in services[name].get("volumes", [])):
            kinds.append("fill_disk")
        faults += [Fault(kind, (name,)) for kind in kinds]
    if system == "overlay":
        faults += [Fault("cut_link", HOSTS), Fault("degrade_link", HOSTS)]
    # Other systems stop using a link that has failed, or have processes with only one link.
    if system in ("raft", "multicast"):
        pairs = [(one, other) for one in processes for other in processes if one < other]
        faults += [Fault(kind, pair) for kind in ("cut_link", "degrade_link") for pair in pairs]
    return faults


def choose_faults(generator: random.Random, candidates: list[Fault]) -> list[Fault]:
    """Chooses one or two faults with different victims. All kinds are equally likely."""
    chosen = []
    for _ in range(generator.randint(1, 2)):
        taken = {victim for fault in chosen for victim in fault.victims}
        free = [fault for fault in candidates if taken.isdisjoint(fault.victims)]
        if free:
            kind = generator.choice(sorted({fault.kind for fault in free}))
            chosen.append(generator.choice([fault for fault in free if fault.kind == kind]))
    # Without one of its processes, too few of the overlay's links cross between the hosts to tell
    # a slow network from slow links.
    slow_hosts = Fault("degrade_link", HOSTS)
    return [slow_hosts] if slow_hosts in chosen else chosen


class Drill(contextlib.ExitStack):
    """A system under Compose, with a method for each kind of fault. It has its own subnets and
    publishes no ports, so that several drills can run at once."""

    def __init__(self, seed: int, directory: pathlib.Path):
        super().__init__()
        self.random = random.Random(seed)
        self.directory = directory
        self.system = self.random.choice(topology.SYSTEMS)
        self.namespace = f"{self.random.choice(['lab', 'staging', 'team_b'])}-{seed}"
        self.services = topology.config(*topology.file(self.system))["services"]
        self.faults = choose_faults(self.random, possible_faults(self.system, self.services))
        self.subnet, self.overlay_subnet = (f"10.199.{seed % 128 * 2 + each}" for each in (0, 1))
        names = [name for name, service in self.services.items() if "network_mode" not in service]
        self.addresses = {name: f"{self.subnet}.{10 + index}" for index, name in enumerate(names)}

    def compose(self, *arguments: str) -> str:
        files = [*topology.file(self.system), "--file", str(self.directory / "override.yaml")]
        overlay = {"HOST_1": "1", "HOST_2": "2", "OVERLAY_SUBNET": "0/24"}
        overlay |= {"OVERLAY_GATEWAY": "254", "OVERLAY_RANGE": "128/25"}
        variables = {name: f"{self.overlay_subnet}.{end}" for name, end in overlay.items()}
        variables |= {"COMPOSE_PROJECT_NAME": self.namespace, "CONSOLE_TRAFFIC": "on"}
        return topology.compose(*files, *arguments, **variables)

    def start(self) -> None:
        # With this label, the next run removes the containers even if this one is killed.
        services = {name: {"labels": [topology.EXTRA_LABEL]} for name in self.services}
        for name, address in self.addresses.items():
            services[name] |= {"ports": "RESET", "networks": {"default": {"ipv4_address": address}}}
        for name in (fault.victims[0] for fault in self.faults if fault.kind == "fill_disk"):
            disk = self.directory / name
            disk.mkdir()
            options = f"size={DISK_MIB}m,mode=700,uid=65532"
            topology.run("mount", "-t", "tmpfs", "-o", options, "tmpfs", str(disk))
            self.callback(topology.run, "umount", str(disk))
            services[name]["volumes"] = [f"{disk}:/data"]
        network = {"ipam": {"config": [{"subnet": f"{self.subnet}.0/24"}]}}
        override = json.dumps({"services": services, "networks": {"default": network}})
        (self.directory / "override.yaml").write_text(override.replace('"RESET"', "!reset []"))
        self.callback(self.compose, "down", "--volumes", "--timeout", "0")
        self.compose("up", "--detach", "--no-build")

    def container(self, service: str) -> str:
        return f"{self.namespace}-{service}-1"

    def pid(self, service: str) -> int:
        """The id of the role's process, which is the container's first one apart from `init`."""
        listed = topology.run("docker", "top", self.container(service), "-o", "pid,comm")
        return next(int(row.split()[0]) for row in listed.splitlines() if row.endswith("role"))

    def drop(self, service: str, *match: str) -> None:
        """Drops some of the packets that arrive at a container."""
        with link.inside(f"/proc/{self.pid(service)}/ns/net"):
            topology.run("iptables", "-A", "INPUT", "!", "-i", "lo", *match, "-j", "DROP")

    def kill(self, service: str) -> None:
        topology.run("docker", "kill", self.container(service))

    def freeze(self, service: str) -> None:
        os.kill(self.pid(service), signal.SIGSTOP)

    def crash_loop(self, service: str) -> None:
        """Docker restarts the process at once if it has run for ten seconds."""
        has_ended = threading.Event()

        def crash_repeatedly() -> None:
            while not has_ended.wait(15):
                topology.kill(wait_until(f"{service} runs", lambda: self.pid(service)))

        thread = threading.Thread(target=crash_repeatedly)
        thread.start()
        self.callback(thread.join)
        self.callback(has_ended.set)

    def fill_disk(self, service: str) -> None:
        filler = self.directory / service / "filler"
        with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            filler.write_bytes(bytes((DISK_MIB + 1) << 20))

    def isolate(self, service: str) -> None:
        """Only Prometheus, which runs on the gateway, can still reach the container."""
        self.drop(service, "!", "-s", f"{self.subnet}.1")

    def lose_packets(self, service: str) -> None:
        self.drop(service, *LOSS)

    def delay(self, service: str) -> None:
        seconds = self.random.uniform(0.3, 0.6)
        self.enter_context(link.delayed(self.pid(service), self.addresses[service], seconds))

    def cut_link(self, one: str, other: str, *match: str) -> None:
        address = f"{self.overlay_subnet}.2" if other in HOSTS else self.addresses[other]
        self.drop(one, "-s", address, *match)

    def degrade_link(self, one: str, other: str) -> None:
        self.cut_link(one, other, *LOSS)


def critical(alerts: list[dict[str, str]]) -> list[tuple]:
    """The name, the namespace and the culprits of each critical alert."""

    def describe(alert: dict[str, str]) -> tuple:
        culprits = alert.get("process", alert.get("link", "")).split(" and ")
        return alert["alertname"], alert.get("namespace"), *sorted(culprits)

    return sorted(describe(alert) for alert in alerts if alert["severity"] == "critical")


def run_drill(drill: Drill) -> None:
    print(drill.system, drill.namespace, drill.faults)
    drill.start()
    url = drill.enter_context(prometheus.running(drill.directory, hosts=drill.addresses))
    processes = drill.services.keys() - {"console", *HOSTS}

    def is_healthy() -> bool:
        measured = prometheus.select(url, 'ensemble:link_ok{reporter="console", check="fast"}')
        assert {each["peer"] for each in measured} == processes
        assert len(prometheus.select(url, "ensemble:host")) == len(processes) + 1
        assert not prometheus.select(url, 'ensemble:link_ok == 0 or ALERTS{severity="critical"}')
        return True

    wait_until("the system is healthy", is_healthy, interval=1)
    started = time.time()
    for fault in drill.faults:
        getattr(drill, fault.kind)(*fault.victims)
    expected = sorted((ALERTS[each.kind], drill.namespace, *each.victims) for each in drill.faults)

    def is_diagnosed() -> bool:
        # They have fired for half a minute, and no other alert is on its way.
        lasting = 'ALERTS{alertstate="firing"} and ALERTS offset 30s'
        assert critical(prometheus.select(url, lasting)) == expected
        assert critical(prometheus.select(url, "ALERTS")) == expected
        return True

    wait_until("the alerts name the faults", is_diagnosed, interval=1)
    assert critical(prometheus.alerts(url, started)) == expected


@pytest.mark.parametrize("seed", SEEDS)
def test_critical_alerts_name_exactly_the_faults_of_a_drill(containers, tmp_path, seed):
    with Drill(int(seed), tmp_path) as drill:
        run_drill(drill)
