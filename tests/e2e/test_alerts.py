"""Runs the alerting rules on made-up series, for the cases that test_diagnosis.py doesn't cover."""

import json

import pytest

from support import programs, prometheus, topology

# The labels of node N's series, and the additional ones of its `target_info`.
SCRAPED = ('job="raft",instance="host:N"', 'service_namespace="ensemble",service_instance_id="N"')
PUSHED = ('job="ensemble/raft-node",instance="N"', "")
REQUESTS = "rpc_server_call_duration_seconds_count"
# The links between four nodes that are cut, a series of node 1, and the only alert that may fire.
CASES = [
    ("12 13 14", None, 'alertname="ProcessUnreachable",process="1"'),
    ("12", None, 'alertname="LinkDown"'),
    ("", ("ensemble_disk_stalled", "", "1x60"), 'alertname="DiskStalled",process="1"'),
    ("", ("etcd_server_has_leader", "", "0x60"), 'alertname="RaftWithoutLeader"'),
    ("", (REQUESTS, 'error_type="INTERNAL"', "0+1x60"), 'alertname="RequestsFailing"'),
    ("", (REQUESTS, 'error_type="UNKNOWN",rpc_system_name="tasks"', "0+1x60"), None),
    ("", ("ensemble_tasks_scheduler_age_seconds", "", "0 stale"), 'alertname="TasksMastersDown"'),
]


def scenario(sources: list[tuple[str, str]], cut: str, extra: tuple | None, alert: str | None):
    inputs = []
    for target, resource in sources:
        for node in "1234":
            rows = [("target_info", resource, "1x60"), (REQUESTS, "", "0+5x60")]
            for peer in "1234".replace(node, ""):
                is_up = node + peer not in cut and peer + node not in cut
                rows.append(("ensemble_peer_reachable", f'peer="{peer}"', f"{is_up:d}x60"))
            for name, labels, values in rows + [extra] * bool(extra and node == "1"):
                series = f"{name}{{{target},{labels}}}".replace('N"', f'{node}"')
                inputs.append({"series": series, "values": values})
    firing = [{"labels": f"{{{alert}}}", "value": 1}] if alert else []
    expected = {
        'group by (alertname, process) (ALERTS{alertstate="firing"})': firing,
        'round(sum(ensemble:requests:rate1m{error_type=""}))': [{"labels": "{}", "value": 4}],
    }
    checks = [{"expr": key, "eval_time": "4m", "exp_samples": expected[key]} for key in expected]
    return {"interval": "5s", "input_series": inputs, "promql_expr_test": checks}


@pytest.mark.smoke
def test_rules_agree_on_scraped_and_pushed_metrics(tmp_path):
    sources = [[SCRAPED], [PUSHED], [SCRAPED, PUSHED]]
    tests = [scenario(each, *case) for each in sources for case in CASES]
    file = tmp_path / "tests.json"
    file.write_text(json.dumps({"rule_files": [str(prometheus.RULES)], "tests": tests}))
    topology.run(programs.find("promtool"), "test", "rules", str(file))
