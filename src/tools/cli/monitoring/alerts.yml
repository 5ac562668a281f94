# Alert rules for Prometheus. Each cluster needs a scrape job of its own, named "conclave" or "conclave-NAME".
groups:
  - name: conclave
    rules:
      - alert: ConclaveNoLeader
        expr: conclave_server_has_leader == 0 or sum by (job) (up{job=~"conclave(-.+)?"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ with $labels.instance }}{{ . }} knows no leader{{ else }}No node responds{{ end }}"
          runbook: >-
            Start nodes until a majority runs, and check that they can reach each other:
            `npx --no-install conclave client status` shows the connections.

      - alert: ConclaveNodeDown
        expr: up{job=~"conclave(-.+)?"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          runbook: >-
            Start the node again with its data directory; if its host is lost for good, start a replacement and remove the old node with
            `npx --no-install conclave client remove-node`.

      # Delete this rule if you run one node on purpose, or keep the data in PostgreSQL.
      - alert: ConclaveNoFailureTolerance
        expr: conclave_server_failure_tolerance == 0 and conclave_server_has_leader == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The cluster of {{ $labels.instance }} stops if one more voter fails"
          runbook: >-
            Do not stop a node. `npx --no-install conclave client status` shows which voters are down, behind, not
            connected to each other, or have a full disk. Repair or replace them, and run at least three.

      - alert: ConclaveManyLeaderChanges
        expr: increase(conclave_server_leader_changes_seen_total[15m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} new leaders in 15 minutes"
          runbook: >-
            Look for an unstable network, a slow disk or a blocked event loop, and increase the election timeout if the round-trip times
            are long.

      # The next two compare with the log of a minute ago, so that they do not depend on the rate of writes.
      - alert: ConclaveCommitsStalled
        expr: |
          conclave_server_proposals_committed_total < conclave_server_last_index offset 1m
            and conclave_server_is_leader == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The leader {{ $labels.instance }} has entries that were not committed within a minute"
          runbook: >-
            A majority has to store each write.
            `npx --no-install conclave client status` shows whose last index is behind: check the
            disks of these nodes, and their connections to the leader.

      - alert: ConclaveNodeLagging
        expr: |
          conclave_server_proposals_applied_total
            < on (job) group_left () max by (job) (conclave_server_proposals_committed_total offset 1m)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is more than a minute behind the cluster"
          runbook: >-
            Check its disk, its processor and its connection to the leader. Do not stop another node until it has
            caught up.

      # The time of the last backup is replicated. These three expect a backup every six hours.
      - alert: ConclaveBackupTooOld
        expr: time() - (max by (job) (conclave_backup_last_success_timestamp_seconds) > 0) > 13 * 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The last backup was saved {{ $value | humanizeDuration }} ago"
          runbook: >-
            Check that `conclave backup` runs. The event `failed` in its log has the reason and the remedy.

      - alert: ConclaveNoBackup
        expr: max by (job) (conclave_backup_last_success_timestamp_seconds) == 0
        for: 7h
        labels: { severity: warning }
        annotations:
          summary: "The cluster has never had a backup"
          runbook: >-
            Run `conclave backup` regularly. A program that saves backups itself calls `client.cluster.recordBackup()`.

      - alert: ConclaveClusterReplaced
        expr: |
          max by (job) (conclave_backup_last_success_timestamp_seconds and conclave_server_is_leader == 1) == 0
            and max by (job) (max_over_time(conclave_backup_last_success_timestamp_seconds[1d])) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A new cluster runs in place of one that had backups"
          runbook: >-
            All nodes have started without their data. Start them with their old volumes, or restore a backup. If the
            new cluster is intended, its first backup ends this alert.

      - alert: ConclaveSecondCluster
        expr: conclave_server_foreign_replicas > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} finds replicas of another cluster under its name"
          runbook: >-
            The two clusters share neither data nor locks. The event `second-cluster` in the log names a replica of the
            other one. Stop the replicas of the wrong cluster, and keep their data until you are sure.

      - alert: ConclaveSlowDisk
        expr: |
          histogram_quantile(0.99, rate(conclave_disk_wal_fsync_duration_seconds_bucket[5m]))
            > clamp_max(0.5 * conclave_server_election_timeout_seconds, 0.5)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to flush a write"
          runbook: >-
            Move the data directory to a faster disk, or to one that it does not share with other programs.

      - alert: ConclaveDiskFull
        expr: conclave_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          runbook: >-
            Free or add disk space: the node then continues by itself, and nothing is lost.

      - alert: ConclaveQuotaNearlyUsed
        expr: conclave_state_bytes / conclave_state_quota_bytes >= 0.7
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The state on {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory quota"
          runbook: >-
            Find what grows in `conclave_machine_bytes` and delete data, or give every node more memory: from 75 % on, the largest
            queue, machine or store is not allowed to grow.

      - alert: ConclaveQuotaExceeded
        expr: increase(conclave_state_quota_rejections_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} rejects writes, because the memory quota is full"
          runbook: >-
            The event `quota-exceeded` in the log names the data: delete some of it, or restart the nodes one by one with more memory.

      - alert: ConclaveDiskQuotaNearlyUsed
        expr: conclave_disk_quota_used_bytes / (conclave_disk_quota_bytes > 0) >= 0.7
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The jobs on {{ $labels.instance }} use {{ $value | humanizePercentage }} of the disk quota"
          runbook: >-
            Find the queue that grows in `conclave_queue_jobs`, and run or remove its jobs. Or give the nodes more disk space, and raise
            `diskQuotaBytes` if it is set or you use PostgreSQL: from 75 % on, the queue gets no new jobs.

      - alert: ConclaveDiskQuotaExceeded
        expr: increase(conclave_disk_quota_rejections_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} rejects jobs, because the disk quota is full"
          runbook: >-
            The event `disk-quota-exceeded` in the log names the queue: run or remove its jobs. Or give the nodes more disk space,
            and raise `diskQuotaBytes` if it is set or you use PostgreSQL.

      - alert: ConclaveSnapshotsFail
        expr: conclave_disk_quota_bytes == 0 and conclave_server_is_leader == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} rejects all new jobs, because snapshots can't be saved"
          runbook: >-
            The event `snapshot-failed` in the log of the leader, or of its followers, has the reason. Usually a disk is full.

      - alert: ConclavePayloadsDamaged
        expr: increase(conclave_disk_damaged_payload_files_total[1h]) > 0 or conclave_disk_damaged_payloads > 0
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has damaged the data of jobs"
          runbook: >-
            Check or replace that disk. The node copies the data from other members by itself. If `conclave_disk_damaged_payloads`
            stays above 0, start the members that are down. Jobs whose data no member has fail: remove them, and add them again.

      # All nodes export the same counters of jobs. These two use `delta` of the highest value, because `increase` would
      # take a node that replays its log for a reset of the counter.
      - alert: ConclaveJobsFailing
        expr: |
          delta((max by (job, queue) (sum without (cause) (conclave_queue_failed_jobs_total{cause!="cancelled"})))[15m:1m])
            > 0.05 * clamp_min(delta((max by (job, queue) (conclave_queue_completed_jobs_total))[15m:1m]), 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} jobs of the queue {{ $labels.queue }} have failed for good in 15 minutes"
          runbook: >-
            In `npx --no-install conclave client`, `jobs QUEUE failed` counts the reasons. Fix a cause, and type
            `retry-jobs QUEUE --reason TEXT`.

      - alert: ConclaveFailedJobsEvicted
        expr: delta((max by (job, queue) (conclave_queue_evicted_jobs_total))[15m:1m]) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} failed jobs of the queue {{ $labels.queue }} were deleted early"
          runbook: >-
            The memory quota or the disk quota is short. To keep failed jobs, add them with `removeOnFail: false`.

      # A job's wait starts when its delay, a pause, its group's limits and earlier ordered jobs no longer hold it up.
      # Only the leader is asked, because another node can lag.
      - alert: ConclaveJobsWaitingTooLong
        expr: |
          time() - max by (job, queue) (
            conclave_queue_oldest_waiting_job_timestamp_seconds and on (job, instance) conclave_server_is_leader == 1
          ) > 10 * 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A job of the queue {{ $labels.queue }} has waited {{ $value | humanizeDuration }} to start"
          runbook: >-
            In `npx --no-install conclave client`, `jobs QUEUE` shows why jobs wait, and how long they run. Start workers, or raise a
            limit of the queue. If the queue has a backlog on purpose, leave it out of this rule.

      # During a deployment, an old worker can block a job until a new worker starts.
      - alert: ConclaveJobsBlocked
        expr: max by (job, queue) (conclave_queue_blocked_jobs) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} jobs of the queue {{ $labels.queue }} are blocked by a bug in their code"
          runbook: >-
            In `npx --no-install conclave client`, `jobs QUEUE --blocked` shows the errors. Deploy corrected code, or roll back:
            the jobs then continue by themselves. If a step has no stored result, also type `retry-job QUEUE ID`.

      # A call counts as failing from its tenth failure on, which is more than 8 minutes after the first.
      - alert: ConclaveActorCallsFailing
        expr: max by (job) (conclave_actor_calls_failing + conclave_actor_calls_set_aside) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} scheduled or one-way calls of actors keep failing, or are set aside"
          runbook: >-
            In `npx --no-install conclave client`, `actors` lists the calls, and the logs of your processes have their errors. Fix the
            cause: failing calls then continue by themselves, and a call that is set aside needs `retry-call ID`. `remove-call ID`
            deletes a call that can never succeed.

      - alert: ConclaveMachineFailed
        expr: increase(conclave_machine_failures_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A command or timer has thrown an error on {{ $labels.instance }}"
          runbook: >-
            The event `machine-failed` in the log has the command, the name of its queue, lock or actor, and the stack. Unless your own
            StateMachine has thrown, this is a bug in Conclave: report it with that event. A failed timer is repeated every 5 seconds.

      - alert: ConclaveStateDiverged
        expr: conclave_server_state_diverged == 1
        labels: { severity: critical }
        annotations:
          summary: "The state of {{ $labels.instance }} differs from that of other nodes"
          runbook: >-
            `npx --no-install conclave client status` shows the state of each node. Start a node that has stopped with DIVERGED
            with an empty data directory. If the states are disputed, stop the writes, back up the node with the right state,
            and restore that backup on all nodes. Look for a state machine that is not deterministic, and test the memory of the host.

      - alert: ConclaveEventLoopDelayed
        expr: conclave_event_loop_delay_seconds > 0.5 * conclave_server_election_timeout_seconds
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The event loop of {{ $labels.instance }} is blocked for up to {{ $value | humanizeDuration }}"
          runbook: >-
            Find the code that blocks with `node --cpu-prof` and move it to a worker thread, or run the node in a process of its own.
