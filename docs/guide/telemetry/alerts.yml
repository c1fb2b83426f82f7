# Prometheus alerts for Holdfast. Adjust the thresholds and durations to your workload.
#
# Some exporters append the unit to a metric's name; `(_seconds)?` matches both forms.
# increase() ignores the first sample of a series, so `unless last_over_time(...)` also selects counters that are new.
groups:
  - name: holdfast
    rules:
      - alert: LockLost
        expr: >-
          increase(holdfast_lock_losses_total[5m]) > 0
          or (holdfast_lock_losses_total > 0 unless last_over_time(holdfast_lock_losses_total[1h] offset 5m))
        annotations:
          summary: "{{ $labels.instance }} lost a lock while holding it"
          description: "holdfast_lock_loss_reason on the hold duration gives the cause. `expired` means a blocked event loop or an unresponsive store."

      # Exclude locks that are meant to be held for long by their holdfast_lock_name, which the option lockNames exports.
      - alert: LockHeldTooLong
        expr: '{__name__=~"holdfast_lock_hold_oldest(_seconds)?"} > 900'
        annotations:
          summary: '{{ $labels.instance }} has held {{ or $labels.holdfast_lock_name "a lock" }} for {{ $value | humanizeDuration }}'
          description: "`holdfast ls` lists the holders, `holdfast show NAME` what one holds in turn, and `holdfast evict NAME TOKEN` stops it."

      - alert: LockDeadlock
        expr: >-
          increase(holdfast_lock_deadlocks_total{holdfast_deadlock_outcome="warned"}[15m]) > 0
          or (holdfast_lock_deadlocks_total{holdfast_deadlock_outcome="warned"} unless last_over_time(holdfast_lock_deadlocks_total[1h] offset 15m))
        annotations:
          summary: "{{ $labels.instance }} found a deadlock"
          description: "The HOLDFAST_DEADLOCK warning in its log names the locks and their holders."

      # A very short waitMs can also end before a healthy store replies, so timeouts count only above a tenth of all requests.
      - alert: LocksCannotBeReached
        expr: >-
          sum by (instance, holdfast_engine) (
            increase(holdfast_store_failures_total{error_type!="LOCK_TIMEOUT"}[5m]) > 0
            or (holdfast_store_failures_total{error_type!="LOCK_TIMEOUT"} unless last_over_time(holdfast_store_failures_total[1h] offset 5m))
          )
          or sum by (instance, holdfast_engine) (increase(holdfast_store_failures_total[5m]))
          > 0.1 * sum by (instance, holdfast_engine) (increase({__name__=~"holdfast_lock_acquire_duration(_seconds)?_count"}[5m]))
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} cannot use its {{ $labels.holdfast_engine }} store"
          description: "The store is unreachable, is read-only or rejects the login. Run `holdfast doctor`."

      - alert: LockTimeouts
        expr: >-
          sum(rate({__name__=~"holdfast_lock_acquire_duration(_seconds)?_count", error_type="LOCK_TIMEOUT", holdfast_lock_busy=""}[10m]))
          / sum(rate({__name__=~"holdfast_lock_acquire_duration(_seconds)?_count"}[10m])) > 0.05
        for: 10m
        annotations:
          summary: "{{ $value | humanizePercentage }} of lock requests time out"

      - alert: NoLeader
        expr: >-
          sum by (holdfast_engine, holdfast_name_hash, holdfast_lock_name) (holdfast_election_candidates{holdfast_lock_state="pending"}) > 0
          unless on (holdfast_engine, holdfast_name_hash) holdfast_election_candidates{holdfast_lock_state="held"} > 0
        for: 2m
        annotations:
          summary: "Election {{ or $labels.holdfast_lock_name $labels.holdfast_name_hash }} has candidates but no leader"

      - alert: JobFailed
        expr: >-
          increase(holdfast_job_attempts_total{holdfast_job_outcome="failed"}[15m]) > 0
          or (holdfast_job_attempts_total{holdfast_job_outcome="failed"} unless last_over_time(holdfast_job_attempts_total[1h] offset 15m))
        annotations:
          summary: "Job {{ $labels.holdfast_job_name }} failed on {{ $labels.instance }}"
          description: "`holdfast show` gives the errors of its last runs."

      - alert: JobSkipped
        expr: >-
          increase(holdfast_job_attempts_total{holdfast_job_outcome="skipped"}[15m]) > 0
          or (holdfast_job_attempts_total{holdfast_job_outcome="skipped"} unless last_over_time(holdfast_job_attempts_total[1h] offset 15m))
        annotations:
          summary: "Job {{ $labels.holdfast_job_name }} was skipped on {{ $labels.instance }}"
          description: "An earlier run still holds the job's lock. `holdfast ls` shows the holder."

      # One process that has seen the latest run is enough.
      - alert: JobOverdue
        expr: 'min by (holdfast_engine, holdfast_job_name) ({__name__=~"holdfast_job_overdue(_seconds)?"}) > 0'
        for: 2m
        annotations:
          summary: "Job {{ $labels.holdfast_job_name }} is {{ $value | humanizeDuration }} overdue"
