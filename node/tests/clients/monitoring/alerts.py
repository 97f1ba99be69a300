"""promtool: each alert fires for its fault and not otherwise, with the labels of each packaging."""

import json
import pathlib
import re
import subprocess

import pytest

ROOT = pathlib.Path(__file__).parents[4]
RULES = ROOT / "grafana/alerts.yml"
# A series, its values in a healthy cluster, and those with the fault: the first, and what each minute adds.
CASES = {
    "NodeDown": ("up{}", "1+0", "0+0"),
    "NotServing": ("holdfast_serving{}", "1+0", "0+0"),
    "NoLeader": ('holdfast_partition_leader{partition="0"}', "1+0", "0+0"),
    "GroupsWithoutLeader": ('holdfast_groups_without_leader{group="meta"}', "0+0", "1+0"),
    "NodesApart": ('holdfast_peer_up{peer="2"}', "1+0", "0+0"),
    "LinkSaturated": ('holdfast_peer_saturated{peer="2"}', "0+0", "1+0"),
    "LinkLossy": ('holdfast_peer_lossy{peer="2"}', "0+0", "1+0"),
    "CatchingUp": ("holdfast_catch_up_bytes{}", "0+0", "9000000+0"),
    "LeadersRestless": ('holdfast_leader_changes_total{group="meta"}', "0+1", "0+20"),
    "ReplicaBehind": ('holdfast_partition_replica_lag_entries{partition="0"}', "9+0", "20000+0"),
    "NotApplied": ('holdfast_partition_lag_entries{partition="0"}', "9+0", "20000+0"),
    "DiskNearlyFull": ("holdfast_storage_free_bytes{}", "9000000000+0", "1000+0"),
    "SyncSlow": ('holdfast_fsync_seconds_bucket{le="0.1"}', "0+100", "0+50"),
    "Stalled": ("holdfast_stall_seconds{}", "1+0", "10+0"),
    "ThreadStuck": ('holdfast_thread_stuck_seconds{thread="history"}', "0+0", "30+60"),
    "ClientsWaiting": ('holdfast_client_wait_seconds{kind="publish"}', "9+0", "10+0"),
    "MemoryLow": ("holdfast_memory_low{}", "0+0", "1+0"),
    "CertificateEnds": ('holdfast_certificate_end_timestamp_seconds{file="ca.pem"}', "2000000+0", "1000000+0"),
    "BacklogNearLimit": ("holdfast_retention_hard_limit_ratio", "0.4+0", "0.5+0"),
    "GapOfRetention": ('holdfast_messages_dropped_total{reason="retention_gap"}', "5+0", "5+1"),
    "EntriesLost": ("holdfast_log_lost_entries_total{}", "0+0", "1+0"),
    "Dropped": ('holdfast_messages_dropped_total{reason="queue_full"}', "5+0", "5+1"),
    "IntegrationFailing": ('holdfast_integration_state{integration="a",state="retrying"}', "0+0", "1+0"),
    "IntegrationUndelivered": ('holdfast_integration_messages_total{integration="a",result="lost"}', "5+0", "5+1"),
    "ConsumerGroupLost": ('holdfast_kafka_group_lost_total{group="a",view="b"}', "5+0", "5+1"),
    "SharedMembersAbsent": ('holdfast_findings{code="shared_members_absent"}', "0+0", "1+0"),
    "SharedBacklogOld": ('holdfast_findings{code="shared_backlog_old"}', "0+0", "1+0"),
    "SharedMemberSlow": ('holdfast_findings{code="shared_member_slow"}', "0+0", "1+0"),
    "SharedMessageFailing": ('holdfast_findings{code="shared_message_failing"}', "0+0", "1+0"),
    "SharedDeadLetters": ("holdfast_shared_dead_letters_total", "5+0", "5+1"),
    "DelayedOverdue": ("holdfast_delayed_overdue_seconds", "1+0", "90+0"),
    "BacklogGrowing": ('holdfast_findings{code="backlog_growing"}', "0+0", "1+0"),
    "ClientIdConflict": ('holdfast_findings{code="client_id_conflict"}', "0+0", "1+0"),
    "ClientReconnecting": ('holdfast_findings{code="client_reconnecting"}', "0+0", "1+0"),
    "NoMajority": ('holdfast_findings{code="no_majority"}', "0+0", "1+0"),
    "SeparateClusters": ('holdfast_findings{code="separate_clusters"}', "0+0", "1+0"),
    "BacklogRefused": ('holdfast_findings{code="backlog_refused"}', "0+0", "1+0"),
    "DiskFull": ('holdfast_findings{code="disk_full"}', "0+0", "1+0"),
    "NeedsAttention": ('holdfast_findings{code="disk_low"}', "0+0", "1+0"),
    "NotAllowed": ('holdfast_messages_dropped_total{reason="topic_rule"}', "5+0", "5+1"),
    "Undeliverable": ('holdfast_messages_dropped_total{reason="refused"}', "5+0", "5+1"),
    "CopiesNotStored": ('holdfast_messages_dropped_total{reason="lifecycle_event"}', "5+0", "5+1"),
    "BackupFailed": ("holdfast_backup_failures{}", "0+0", "1+0"),
    "BackupMissed": ('holdfast_findings{code="backup_missed"}', "0+0", "1+0"),
    "BackupOld": ("holdfast_last_backup_timestamp_seconds{}", "-86400+0", "-100000+0"),
    "FilesNearlyOut": ("holdfast_process_open_fds{}", "10+0", "90+0"),
}
OTHERS = {"holdfast_process_max_fds{}": "100+0", 'holdfast_fsync_seconds_bucket{le="1"}': "0+100",
          'holdfast_fsync_seconds_bucket{le="+Inf"}': "0+100"}


@pytest.mark.parametrize("file, pattern, labels", [
    ("grafana/prometheus.yml", r"job_name: (.*)", ""),
    ("packaging/compose/prometheus.yml", r"job_name: (.*)", ""),
    # The ServiceMonitor selects the service with labels, whose name becomes the job.
    ("packaging/kubernetes/services.yaml", r"name: (.*)\n +labels:", 'namespace="holdfast",pod="holdfast-0",endpoint="http",'),
])
def test_each_alert_fires_for_its_fault_alone(tmp_path, file, pattern, labels):
    assert set(re.findall(r"- alert: Holdfast(\w+)", RULES.read_text())) == set(CASES)
    job = re.search(pattern, (ROOT / file).read_text())[1]

    def case(*faults):
        values = OTHERS | {series: bad if name in faults else good for name, (series, good, bad) in CASES.items()}
        return {
            "interval": "1m",
            "input_series": [{"series": series.replace("{", f'{{job="{job}",instance="node:8083",{labels}'),
                              "values": f"{steps}x15"}
                             for series, steps in values.items()],
            "promql_expr_test": [{"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "15m",
                                  "exp_samples": [{"labels": f'{{alertname="Holdfast{name}"}}', "value": 1} for name in faults]}],
        }

    (tmp_path / "test.json").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [case(), *map(case, CASES)]}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.json"], check=True)


def check_firing(tmp_path, cases):
    """Each case has the values of some series, and the alerts that they fire."""
    tests = [{
        "interval": "1m",
        "input_series": [{"series": name.replace("{", '{job="holdfast",'), "values": f"{steps}x15"} for name,
                         steps in values.items()],
        "promql_expr_test": [{"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "15m",
                              "exp_samples": [{"labels": f'{{alertname="Holdfast{name}"}}', "value": 1} for name in alerts]}],
    } for values, alerts in cases]
    (tmp_path / "test.json").write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.json"], check=True)


def test_each_finding_that_needs_a_person_fires_its_alert_unless_it_is_muted(tmp_path):
    rows = re.findall(r"^\| `(\w+)` \| (\w+) \| (yes|no) \| (\w+) \|", (ROOT / "docs/reference/findings.md").read_text(), re.M)
    assert len(rows) > 50
    cases = []
    for code, level, can_be_muted, alert in rows:
        assert (level == "plain") == (alert == "none"), code
        values = {f'holdfast_findings{{code="{code}"}}': "1+0"}
        if alert != "none" and not CASES[alert][0].startswith("holdfast_findings"):
            # This alert reads the metric from which the finding is made.
            values[CASES[alert][0]] = CASES[alert][2]
        muted = f'holdfast_findings_muted{{code="{code}"}}'
        cases.append((values | {muted: "0+0"}, [] if alert == "none" else [alert]))
        if can_be_muted == "yes":
            cases.append((values | {muted: "1+0"}, []))
    check_firing(tmp_path, cases)


def test_a_weekly_backup_is_not_old_if_its_schedule_is_declared(tmp_path):
    old, due = {CASES["BackupOld"][0]: CASES["BackupOld"][2]}, "holdfast_backup_due_timestamp_seconds{}"
    check_firing(tmp_path, [(old | {due: "0+0"}, ["BackupOld"]), (old | {due: "500000+0"}, [])])


def test_each_reason_of_a_drop_fires_the_one_alert_that_describes_it(tmp_path):
    alerts = {
        "Dropped": "outgoing_full disconnected no_leader leader_moved queue_full",
        "NotAllowed": "not_authorized topic_rule reserved_topic limited",
        "Undeliverable": "packet_too_large refused session_ended",
        "CopiesNotStored": "integration_copy lifecycle_event birth_certificate",
        "GapOfRetention": "retention_gap",
    }
    expected = {reason: [alert] for alert, reasons in alerts.items() for reason in reasons.split()}
    expected |= {"expired": []}
    table = (ROOT / "docs/guides/monitoring.md").read_text().partition("## Dropped messages")[2]
    assert set(re.findall(r"^\| `(\w+)` \|", table, re.M)) == set(expected)
    check_firing(tmp_path,
        [({f'holdfast_messages_dropped_total{{reason="{reason}"}}': "5+1"}, fired) for reason, fired in expected.items()])


# The labels of two clusters in one Prometheus. Their nodes have the same address, as in two private networks.
NEIGHBOURS = {
    "jobs": ({"job": "holdfast"}, {"job": "holdfast-staging"}),
    "namespaces": tuple({"job": "holdfast", "namespace": name, "service": "holdfast-nodes"}
                        for name in ("production", "staging")),
    "releases": tuple({"job": "holdfast", "namespace": "iot", "service": name}
                      for name in ("a-holdfast-nodes", "b-holdfast-nodes")),
    "one label": ({"job": "holdfast"}, {"job": "holdfast", "cluster": "staging"}),
}


@pytest.mark.parametrize("neighbours", NEIGHBOURS)
def test_a_healthy_cluster_and_its_mutes_hide_no_alert_of_another(tmp_path, neighbours):
    codes = re.findall(r"^\| `(\w+)` \| \w+ \| yes \|", (ROOT / "docs/reference/findings.md").read_text(), re.M)
    assert len(codes) > 10

    def text(labels):
        return ",".join(f'{name}="{value}"' for name, value in labels.items())

    def node(labels, values):
        """A node has labels of its own too, which must not split its cluster."""
        own = text(labels | {"instance": "node:8083", "pod": "holdfast-0"})
        return [{"series": (name if "{" in name else name + "{}").replace("{", f"{{{own},"), "values": f"{steps}x15"}
                for name, steps in values.items()]

    def case(broken, healthy):
        faults = OTHERS | {series: bad for series, _, bad in CASES.values()}
        health = OTHERS | {series: good for series, good, _ in CASES.values()}
        mutes = {f'holdfast_findings_muted{{code="{code}"}}': "1+0" for code in codes}
        follower = {'holdfast_partition_leader{partition="0"}': "0+0", 'holdfast_groups_without_leader{group="meta"}': "1+0"}
        second = [one | {"series": one["series"].replace("node:", "other:").replace("holdfast-0", "holdfast-1")}
                  for one in node(healthy, follower)]
        return {
            "interval": "1m",
            "input_series": node(broken, faults) + node(healthy, health | mutes) + second,
            "promql_expr_test": [{
                "expr": 'count by (alertname, job, namespace, service, cluster) (ALERTS{alertstate="firing"})',
                "eval_time": "15m",
                "exp_samples": [{"labels": f'{{alertname="Holdfast{name}",{text(broken)}}}', "value": 1} for name in CASES]}],
        }

    first, second = NEIGHBOURS[neighbours]
    tests = [case(first, second), case(second, first)]
    (tmp_path / "test.json").write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.json"], check=True)
