# Prometheus rules for all systems. They work with scraped metrics, with metrics that come through a
# collector, and with both. See "Alerts" in docs/telemetry.md.
#
# The label `process` or `link` names what is at fault, and `reporter` a process that has noticed
# something. Two clusters differ in `namespace`, which is their `service.namespace`, or in a
# `cluster` label that you have given your targets.
#
# The rules of a group run in order, and `ALERTS` lists the alerts that are pending or firing. The
# most specific causes come first, and each later rule leaves out what they already explain.
groups:
  - name: ensemble
    rules:
      # Picks one source for each process, so that a join with this series counts nothing twice. A
      # collector turns the namespace, name and instance id of a service into `job` and `instance`.
      - record: ensemble:reporter
        expr: |
          group by (cluster, job, instance, namespace, service, reporter, ensemble_role) (
            label_join(label_join(label_join(
              target_info{ensemble_role!="", service_instance_id!=""},
              "namespace", "", "service_namespace"),
              "service", "", "service_name"),
              "reporter", "", "service_instance_id")
            or on (cluster, namespace, reporter)
            label_replace(label_replace(label_join(
              target_info{ensemble_role!="", service_instance_id=""},
              "reporter", "", "instance"),
              "namespace", "$1", "job", "(.+)/.+"),
              "service", "$1", "job", ".+/(.+)"))

      - record: ensemble:requests:rate1m
        expr: |
          sum by (cluster, namespace, reporter, service, rpc_system_name, error_type) (
            rate(rpc_server_call_duration_seconds_count{
              rpc_method!~"grpc[.].*|ensemble[.](observe|peers|faults)[.].*"}[1m])
            * on (cluster, job, instance) group_left (namespace, reporter, service)
            ensemble:reporter)

      # When each process last reported. A dead process is remembered for an hour. Its host is its
      # host in the overlay, its Kubernetes node, or else its machine.
      - record: ensemble:process
        expr: |
          time() * label_join(ensemble:reporter, "process", "", "reporter")
          * on (cluster, job, instance) group_left (host) topk by (cluster, job, instance) (1,
            label_join(ensemble_overlay_host_info, "host", "", "overlay_host")
            or on (cluster, job, instance)
            label_join(target_info{k8s_node_name!=""}, "host", "", "k8s_node_name")
            or on (cluster, job, instance)
            label_join(target_info{ensemble_role!=""}, "host", "", "host_name"))
          or on (cluster, job, instance) ensemble:process > time() - 3600

      # Each process and its latest host, with the labels of both ends of a link.
      - record: ensemble:host
        expr: |
          label_join(label_join(
            group by (cluster, namespace, process, reporter, host) (
              topk by (cluster, namespace, process) (1, ensemble:process)),
            "peer", "", "process"), "peer_host", "", "host")

      # 1 if the link from a reporter to its peer passes a check, and 0 if it doesn't.
      - record: ensemble:link_ok
        labels: { check: reachable }
        expr: |
          min by (cluster, namespace, reporter, service, ensemble_role, peer, link) (
            ensemble_peer_reachable
            * on (cluster, job, instance) group_left (namespace, reporter, service, ensemble_role)
            ensemble:reporter)

      # TCP turns packet loss into late pings, which may be too few to move the median: a busy
      # connection recovers so quickly that 25% loss makes only 11% of its pings late. The systems
      # support round trips of 200 ms, so the median's threshold is above that.
      - record: ensemble:link_ok
        labels: { check: fast }
        expr: |
          min by (cluster, namespace, reporter, service, ensemble_role, peer, link) (
            (0 * (increase(ensemble_peer_late_pings_total[2m])
                > clamp_min(0.05 * increase(ensemble_peer_pings_total[2m]), 4))
              or (quantile_over_time(0.5, ensemble_peer_round_trip_seconds[1m]) <= bool 0.25
                and ensemble_peer_round_trip_seconds))
            * on (cluster, job, instance) group_left (namespace, reporter, service, ensemble_role)
            ensemble:reporter)

      # The processes to which some link is good, with the labels of both ends of a link.
      - record: ensemble:reached
        expr: |
          label_join(group by (cluster, namespace, check, peer) (ensemble:link_ok == 1),
            "reporter", "", "peer")

      # ── What a process reports about itself ──

      # A large disk counts as 10 GiB, because a tenth of a terabyte is plenty. A process may exit
      # when its disk is full, so its last value counts for as long as its target is down.
      - record: ensemble:disk_free:ratio
        expr: |
          min by (cluster, namespace, process) (
            (ensemble_disk_free_bytes
              or last_over_time(ensemble_disk_free_bytes[1h])
                and on (cluster, job, instance) up == 0)
            / clamp_max(last_over_time(ensemble_disk_size_bytes[1h]), 10 * 2 ^ 30)
            * on (cluster, job, instance) group_left (namespace, process) ensemble:process ^ 0)

      - alert: DiskFull
        expr: ensemble:disk_free:ratio < 0.01
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.process }}'s disk is full"
          description: Free some space, or enlarge its volume. Don't delete the process's own files.

      - alert: DiskAlmostFull
        expr: |
          ensemble:disk_free:ratio < 0.2 unless on (cluster, namespace, process)
          ALERTS{alertname="DiskFull", alertstate="firing"}
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.process }}'s disk is almost full"
          description: Free some space, or enlarge its volume, before its writes begin to fail.

      - alert: DiskStalled
        expr: |
          group by (cluster, namespace, process) (
            ensemble:process and on (cluster, job, instance) ensemble_disk_stalled == 1)
          unless on (cluster, namespace, process) ALERTS{alertname="DiskFull"}
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.process }}'s disk does not respond"
          description: Check its volume, and look for I/O errors in its machine's kernel log.

      - alert: ProcessRestarting
        expr: |
          group by (cluster, namespace, process) (ensemble:process
            and on (cluster, job, instance) changes(process_start_time_seconds[10m]) >= 3)
          unless on (cluster, namespace, process) ALERTS{alertname=~"DiskFull|DiskStalled"}
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.process }} has restarted at least three times in ten minutes"
          description: >-
            The end of its previous log says why it exited. If it doesn't, check whether the process
            was killed for exceeding its memory limit.

      # ── The network between two hosts ──

      - record: ensemble:host_link_ok
        expr: |
          ensemble:link_ok
          * on (cluster, namespace, reporter) group_left (host) ensemble:host
          * on (cluster, namespace, peer) group_left (peer_host) ensemble:host
          unless on (cluster, namespace, peer, host) ensemble:host

      # The processes of a host on which nothing reports any more.
      - record: ensemble:silent_host
        expr: |
          ensemble:host unless on (cluster, namespace, host)
          (ensemble:host and on (cluster, namespace, reporter) ensemble:reporter)

      # Two hosts are suspects if no link between them is good, and no one process is part of all
      # these links. Several processes could still have failed one by one, so others must be able to
      # reach both ends of some link, unless a whole host is silent.
      - record: ensemble:suspect_hosts
        expr: |
          label_join(
            max by (cluster, namespace, check, host, peer_host) (ensemble:host_link_ok) == 0
            and 1 < count without (peer) (group by (
              cluster, namespace, check, host, peer_host, peer) (ensemble:host_link_ok))
            and 1 < count without (reporter) (group by (
              cluster, namespace, check, host, peer_host, reporter) (ensemble:host_link_ok))
            and on (cluster, namespace, check, host, peer_host) (
              ensemble:host_link_ok
                and on (cluster, namespace, check, peer) ensemble:reached
                and on (cluster, namespace, check, reporter) ensemble:reached
              or ensemble:host_link_ok and on (cluster, namespace, peer) ensemble:silent_host),
            "link", " and ", "host", "peer_host")

      # ── Processes that others complain about ──

      - alert: ProcessDown
        expr: |
          group by (cluster, namespace, process) ((
              ensemble:host and on (cluster, namespace, peer)
                ensemble:link_ok{check="reachable"} == 0
              or ensemble:process and on (cluster, job, instance) up == 0)
            unless on (cluster, namespace, reporter) ensemble:reporter
            unless on (cluster, namespace, process)
              (ensemble:silent_host and on (cluster, namespace, peer_host) ensemble:suspect_hosts))
          unless on (cluster, namespace, process)
          ALERTS{alertname=~"DiskFull|DiskStalled|ProcessRestarting"}
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.process }} has stopped reporting"
          description: >-
            It is dead, frozen, or cut off from Prometheus too. Check whether it runs, and read the
            end of its log.

      # Pending alerts don't count here, because a lossy process also misses a scrape now and then.
      - record: ensemble:blamed
        expr: |
          ensemble:host and on (cluster, namespace, process) (
            ALERTS{alertname=~"DiskFull|DiskStalled|ProcessRestarting|ProcessDown",
              alertstate="firing"}
            or ensemble:silent_host and on (cluster, namespace, peer_host) ensemble:suspect_hosts)

      # The links that nothing above explains. A reporter that has restarted knows a dead peer only
      # by its address, so such a peer may be one that is already blamed under its name.
      - record: ensemble:open_link_ok
        expr: |
          ensemble:link_ok
          unless on (cluster, namespace, reporter) ensemble:blamed
          unless on (cluster, namespace, peer) ensemble:blamed
          unless on (cluster, namespace, check, link) (
            ensemble:host_link_ok and on (cluster, namespace, check, host, peer_host)
            ensemble:suspect_hosts)
          unless (ensemble:link_ok{peer=~".+:[0-9]+"} and on (cluster, namespace) (
            ensemble:blamed or ensemble:suspect_hosts
            or ALERTS{alertname=~"ProcessDown|ProcessUnreachable", process!~".+:[0-9]+"}))

      # A process is a suspect if most of its reporters complain. A process that is cut off or slow
      # complains about everyone, so a reporter needs one good link, in either direction, to have a
      # vote. The console always votes, because it is the only reporter in a system with a single
      # server. Without a console, a master's workers have no other link, so it is also a suspect
      # if all of them complain.
      - record: ensemble:suspect
        expr: |
          label_join(
            avg by (cluster, namespace, check, peer) (
              ensemble:open_link_ok{ensemble_role="console"}
              or ensemble:open_link_ok and on (cluster, namespace, check, reporter)
                (ensemble:link_ok == 1 or ensemble:reached)) < 0.5
            or 1 < count by (cluster, namespace, check, peer) (ensemble:open_link_ok)
              unless on (cluster, namespace, check, peer) ensemble:reached,
            "process", "", "peer")

      - alert: ProcessUnreachable
        expr: |
          group by (cluster, namespace, process) (ensemble:suspect{check="reachable"})
          unless on (cluster, namespace, process)
          ALERTS{alertname=~"DiskFull|DiskStalled|ProcessDown"}
        for: 45s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.process }} cannot be reached by its peers"
          description: Check that it runs, and then its firewall, network policies and DNS name.

      # A lossy process is also unreachable now and then, which must not restart this alert's clock.
      - alert: ProcessSlow
        expr: |
          group by (cluster, namespace, process) (ensemble:suspect{check="fast"})
          unless on (cluster, namespace, process)
          ALERTS{alertname="ProcessUnreachable", alertstate="firing"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.process }} responds slowly or erratically"
          description: >-
            Look for delay or packet loss on its machine's network, and check whether it gets enough
            CPU time.

      # ── Links ──

      # Both hosts may report their network, and PromQL cannot sort two names. So `topk` picks one
      # report, and prefers the one that already has an alert.
      - record: ensemble:suspect_link
        expr: |
          group by (cluster, namespace, check, link) (
            topk by (cluster, namespace, check) (1,
              (ensemble:suspect_hosts + 1 and on (cluster, namespace, link) ALERTS)
              or ensemble:suspect_hosts)
            or ensemble:open_link_ok == 0
              unless on (cluster, namespace, peer) ensemble:suspect
              unless on (cluster, namespace, reporter)
                label_join(ensemble:suspect, "reporter", "", "peer"))

      - alert: LinkDown
        expr: group without (check) (ensemble:suspect_link{check="reachable"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.link }} cannot reach each other"
          description: Check that both are up, and then the network and the firewalls between them.

      - alert: LinkSlow
        expr: |
          group without (check) (ensemble:suspect_link{check="fast"})
          unless on (cluster, namespace) ALERTS{alertname="LinkDown", alertstate="firing"}
        for: 90s
        labels: { severity: critical }
        annotations:
          summary: The link between {{ $labels.link }} is slow or loses packets
          description: Measure it with `ping`, and check whether something else is saturating it.

      # ── Symptoms, which blame nobody ──

      # The protocol `tasks` stands for users' commands, which may fail in a healthy cluster.
      - alert: RequestsFailing
        expr: |
          sum by (cluster, namespace, reporter) (
            ensemble:requests:rate1m{rpc_system_name!="tasks", error_type!=""})
          / sum by (cluster, namespace, reporter) (
            ensemble:requests:rate1m{rpc_system_name!="tasks"}) > 0.05
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.reporter }}'s requests fail"
          description: Its failed traces give the reason.

      - alert: OverlayResponsesPartial
        expr: |
          max by (cluster, namespace) (rate(ensemble_overlay_partial_responses_total[1m])
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) > 0
        for: 90s
        labels: { severity: warning }
        annotations:
          summary: The overlay's responses lack the results of some processes
          description: The attribute `ensemble.missing` in a request's trace names them.

      - alert: RaftWithoutLeader
        expr: |
          max by (cluster, namespace) (etcd_server_has_leader
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No Raft node has a leader, so the store rejects writes
          description: "`/health` of a node says which other nodes it is waiting for."

      - alert: StoreFull
        expr: |
          max by (cluster, namespace, ensemble_role) ({__name__=~"ensemble_.+_store_is_full"}
            * on (cluster, job, instance) group_left (namespace, ensemble_role) ensemble:reporter)
          == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: A {{ $labels.ensemble_role }} has reached its quota, so it rejects new data
          description: Delete keys, or raise RAFT_STORE_MIB or CHORD_STORE_MIB.

  # All masters of one database report the same values, so each rule takes their maximum.
  - name: ensemble-tasks
    rules:
      # The masters' own faults explain the first two alerts better.
      - record: ensemble:blamed_master
        expr: |
          ensemble:process{ensemble_role="task-master"}
          and on (cluster, namespace, process) ALERTS{severity="critical"}

      # A master sends no notification about its own failure. If the workers are gone too, the alert
      # ends after 15 minutes, because the system may have been stopped on purpose.
      - alert: TasksMastersDown
        expr: |
          group by (cluster, namespace) (ensemble:reporter{ensemble_role="task-worker"}
            or last_over_time(ensemble:reporter{ensemble_role="task-master"}[15m]))
          unless on (cluster, namespace)
          (ensemble:reporter{ensemble_role="task-master"} or ensemble:blamed_master)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No tasks master responds
          description: No schedule runs, and workers stop their tasks when their leases expire.

      # The other rules read values from the database, which stand still while it is silent.
      - alert: TasksSchedulerStalled
        expr: |
          min by (cluster, namespace) (ensemble_tasks_scheduler_age_seconds
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) > 60
          unless on (cluster, namespace) ensemble:blamed_master
        labels: { severity: critical }
        annotations:
          summary: No master has run its scheduler for {{ $value | humanizeDuration }}
          description: No schedule runs. `/health` of a master says what it waits for.

      - alert: TasksScheduleLate
        expr: |
          max by (cluster, namespace, schedule) (ensemble_tasks_schedule_late
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) == 1
        labels: { severity: critical }
        annotations:
          summary: The schedule {{ $labels.schedule }} has not succeeded by its deadline
          description: "`ensemble tasks list --schedule {{ $labels.schedule }}` shows its tasks."

      - alert: TasksScheduleFailing
        expr: |
          max by (cluster, namespace, schedule) (ensemble_tasks_schedule_failing
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) == 1
        labels: { severity: warning }
        annotations:
          summary: The last run of the schedule {{ $labels.schedule }} has failed
          description: "`ensemble tasks list --schedule {{ $labels.schedule }}` shows its tasks."

      - alert: TasksScheduleSkipping
        expr: |
          max by (cluster, namespace, schedule) (increase(ensemble_tasks_schedule_skips_total[1h])
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) > 3
        labels: { severity: warning }
        annotations:
          summary: The schedule {{ $labels.schedule }} has skipped several runs within an hour
          description: Its runs take longer than its period, or no master ran.

      - alert: TasksQueueStalled
        expr: |
          max by (cluster, namespace) (ensemble_tasks_queue_age_seconds
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A task has waited for a worker for {{ $value | humanizeDuration }}
          description: "`ensemble tasks list --state queued` shows what each task waits for."

      - alert: TasksQueueGrowing
        expr: |
          max by (cluster, namespace) (ensemble_tasks_queue_length
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) > 1000
          and max by (cluster, namespace) (deriv(ensemble_tasks_queue_length[15m])
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} tasks wait for a worker, and their number grows"
          description: Add workers, or raise their TASKS_SLOTS.

      - alert: TasksNotificationsUndelivered
        expr: |
          max by (cluster, namespace) (ensemble_tasks_notifications_pending
            * on (cluster, job, instance) group_left (namespace) ensemble:reporter) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: Notifications of tasks are not delivered
          description: The webhook or the command fails. The log of a master has the reason.
