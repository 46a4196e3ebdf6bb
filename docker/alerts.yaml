# Example alert rules for Prometheus. Add this file to `rule_files`, and scrape `/metrics` on the
# gRPC port of every master in a job named `tasks`.
#
# All masters of one database report the same values, so each rule takes their maximum.
groups:
  - name: ensemble-tasks
    rules:
      # A master sends no notification about its own failure.
      - alert: TasksMastersDown
        expr: absent(up{job="tasks"} == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No master of tasks responds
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
