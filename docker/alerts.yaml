# Prometheus rules for all systems of one cluster. They work with scraped metrics, with metrics that
# come through a collector, and with both. See "Alerts" in docs/telemetry.md.
#
# The label `process` names the process at fault, and `reporter` one that has noticed something.
groups:
  - name: ensemble
    rules:
      # Picks one source for each process, so that a join with this series counts nothing twice. A
      # collector turns the service's name and instance id into `job` and `instance`.
      - record: ensemble:reporter
        expr: |
          group by (job, instance, reporter, service) (
            label_join(label_join(target_info{service_namespace="ensemble", job!~"ensemble/.+"},
              "reporter", "", "service_instance_id"), "service", "", "service_name")
            or on (reporter)
            label_replace(label_join(target_info{job=~"ensemble/.+"},
              "reporter", "", "instance"), "service", "$1", "job", "ensemble/(.+)"))

      - record: ensemble:requests:rate1m
        expr: |
          sum by (reporter, service, rpc_system_name, error_type) (
            rate(rpc_server_call_duration_seconds_count{
              rpc_method!~"grpc[.].*|ensemble[.](observe|peers|faults)[.].*"}[1m])
            * on (job, instance) group_left (reporter, service) ensemble:reporter)

      # 1 if the link from a reporter to its peer passes a check, and 0 if it doesn't.
      - record: ensemble:link_ok
        labels: { check: reachable }
        expr: |
          min by (reporter, service, peer) (ensemble_peer_reachable
            * on (job, instance) group_left (reporter, service) ensemble:reporter)

      # The systems support round trips of 200 ms, so the threshold is above that.
      - record: ensemble:link_ok
        labels: { check: fast }
        expr: |
          min by (reporter, service, peer) (
            (quantile_over_time(0.5, ensemble_peer_round_trip_seconds[1m]) <= bool 0.25
              and ensemble_peer_round_trip_seconds)
            * on (job, instance) group_left (reporter, service) ensemble:reporter)

      # A process is a suspect if at least half of its reporters complain. A process that is cut off
      # or slow complains about everyone, so a reporter needs one good link to have a vote. The
      # console always votes, because it is the only reporter in a system with a single server.
      - record: ensemble:suspect
        expr: |
          avg by (check, peer) (ensemble:link_ok{service="console"}
            or ensemble:link_ok and on (check, reporter) ensemble:link_ok == 1) <= 0.5

      - alert: ProcessUnreachable
        expr: ensemble:suspect{check="reachable"}
        for: 30s
        labels: { severity: critical, process: "{{ $labels.peer }}" }
        annotations:
          summary: "{{ $labels.peer }} is dead, paused or cut off from its peers"

      - alert: ProcessSlow
        expr: ensemble:suspect{check="fast"}
        for: 30s
        labels: { severity: warning, process: "{{ $labels.peer }}" }
        annotations:
          summary: Round trips to {{ $labels.peer }} take more than 250 ms

      # If a job has no live target at all, we assume that its system was stopped on purpose.
      - alert: ProcessDown
        expr: |
          last_over_time(ensemble:reporter[1h]) and on (job, instance) up == 0 and on (job) up == 1
        for: 30s
        labels: { severity: critical, process: "{{ $labels.reporter }}" }
        annotations:
          summary: "{{ $labels.reporter }} no longer responds to Prometheus"

      - alert: DiskStalled
        expr: ensemble:reporter and on (job, instance) ensemble_disk_stalled == 1
        for: 30s
        labels: { severity: critical, process: "{{ $labels.reporter }}" }
        annotations:
          summary: "{{ $labels.reporter }}'s disk does not respond"

      # The remaining alerts describe symptoms, so they blame no process.
      - alert: LinkDown
        expr: |
          ensemble:link_ok{check="reachable"} == 0
          unless on (check, peer) ensemble:suspect
          unless on (check, reporter) label_join(ensemble:suspect, "reporter", "", "peer")
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.reporter }} cannot reach {{ $labels.peer }}"

      # The protocol `tasks` stands for users' commands, which may fail in a healthy cluster.
      - alert: RequestsFailing
        expr: |
          sum by (reporter) (ensemble:requests:rate1m{rpc_system_name!="tasks", error_type!=""})
          / sum by (reporter) (ensemble:requests:rate1m{rpc_system_name!="tasks"}) > 0.05
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.reporter }}'s requests fail"

      - alert: OverlayResponsesPartial
        expr: max(rate(ensemble_overlay_partial_responses_total[1m])) > 0
        for: 90s
        labels: { severity: warning }
        annotations:
          summary: The overlay's responses lack the results of some processes

      - alert: RaftWithoutLeader
        expr: max(etcd_server_has_leader and on (job, instance) ensemble:reporter) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No Raft node has a leader, so the store rejects writes

  # All masters of one database report the same values, so each rule takes their maximum.
  - name: ensemble-tasks
    rules:
      # A master sends no notification about its own failure. If the workers are gone too, the alert
      # ends after 15 minutes, because the system may have been stopped on purpose.
      - alert: TasksMastersDown
        expr: |
          group(ensemble:reporter{service="task-worker"}
            or last_over_time(ensemble_tasks_scheduler_age_seconds[15m]))
          unless group(ensemble_tasks_scheduler_age_seconds)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No tasks master responds
          description: No schedule runs, and workers stop their tasks when their leases expire.

      # The other rules read values from the database, which stand still while it is silent.
      - alert: TasksSchedulerStalled
        expr: min(ensemble_tasks_scheduler_age_seconds) > 60
        labels: { severity: critical }
        annotations:
          summary: No master has run its scheduler for {{ $value | humanizeDuration }}
          description: No schedule runs. `/health` of a master says what it waits for.

      - alert: TasksScheduleLate
        expr: max by (schedule) (ensemble_tasks_schedule_late) == 1
        labels: { severity: critical }
        annotations:
          summary: The schedule {{ $labels.schedule }} has not succeeded by its deadline
          description: "`ensemble tasks list --schedule {{ $labels.schedule }}` shows its tasks."

      - alert: TasksScheduleFailing
        expr: max by (schedule) (ensemble_tasks_schedule_failing) == 1
        labels: { severity: warning }
        annotations:
          summary: The last run of the schedule {{ $labels.schedule }} has failed
          description: "`ensemble tasks list --schedule {{ $labels.schedule }}` shows its tasks."

      - alert: TasksScheduleSkipping
        expr: max by (schedule) (increase(ensemble_tasks_schedule_skips_total[1h])) > 3
        labels: { severity: warning }
        annotations:
          summary: The schedule {{ $labels.schedule }} has skipped several runs within an hour
          description: Its runs take longer than its period, or no master ran.

      - alert: TasksQueueStalled
        expr: max(ensemble_tasks_queue_age_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A task has waited for a worker for {{ $value | humanizeDuration }}
          description: "`ensemble tasks list --state queued` shows what each task waits for."

      - alert: TasksQueueGrowing
        expr: >-
          max(ensemble_tasks_queue_length) > 1000
          and max(deriv(ensemble_tasks_queue_length[15m])) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} tasks wait for a worker, and their number grows"
          description: Add workers, or raise their TASKS_SLOTS.

      - alert: TasksNotificationsUndelivered
        expr: max(ensemble_tasks_notifications_pending) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: Notifications of tasks are not delivered
          description: The webhook or the command fails. The log of a master has the reason.
