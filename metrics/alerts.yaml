# Alert rules for Prometheus, over the metrics of this module. Each cluster is a job. docs/MONITORING.md says what to do about
# each alert. Adapt the labels to your Alertmanager.
groups:
  - name: quorumlock
    rules:
      # A replica that is down exports nothing, so this compares with the last day. `up` would miss removed targets.
      - alert: QuorumlockDown
        # With Discover any instance counts, since one that waits for a cluster hosts no replica.
        expr: |
          count by (job) (last_over_time(quorumlock_voters[1d]))
            unless count by (job) (quorumlock_voters)
            unless count by (job) (quorumlock_ready and on (job) last_over_time(quorumlock_founded_timestamp_seconds[1d]))
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: No replica of {{ $labels.job }} reports
          description: All replicas are down, or Prometheus reaches none. The alert ends after a day even so. Silence it for a cluster that you removed.
      - alert: QuorumlockNoMetrics
        expr: absent_over_time(quorumlock_ready[1d])
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Prometheus has no metrics of quorumlock from the last day
          description: No other alert can fire. Check that the replicas run, and that they are scraped.
      - alert: QuorumlockNoMajority
        # The first line bridges the restarts of a crash loop. The last gives a first deployment ten minutes to start.
        expr: |
          count by (job) (last_over_time(quorumlock_ready[6m]) == 0)
            unless on (job) quorumlock_ready == 1
            and on (job) (max_over_time(quorumlock_ready[10m]) == 1 or last_over_time(quorumlock_ready[1d] offset 10m))
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Nothing can be locked in {{ $labels.job }}
          description: No process is ready. The log and Status.Health of any of them say what it waits for. Follow "In an outage" in docs/OPERATIONS.md.
      - alert: QuorumlockClusterReplaced
        # foundings_total is 1 both before and after a restart of all instances, so this compares the times of the foundings.
        expr: |
          max by (job) (max_over_time(quorumlock_founded_timestamp_seconds[1h]))
            > min by (job) (min_over_time(quorumlock_founded_timestamp_seconds[1d]))
            > time() - 3600
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has lost its cluster and bootstrapped a new one"
          description: Most voters stopped without a successor, and all locks were lost. Look for crashes, a missing Shutdown, or an update that stops all instances at once. The alert ends after an hour.
      - alert: QuorumlockCritical
        # A replica that is cut off may count former voters. The delay covers a rolling restart, in which one is always missing.
        expr: |
          max by (job) (quorumlock_voters_reachable)
            < max by (job) (quorumlock_voters and max_over_time(quorumlock_ready[1m]) == 1)
            <= floor(max by (job) (quorumlock_voters and max_over_time(quorumlock_ready[1m]) == 1) / 2) + 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The loss of one more replica stops {{ $labels.job }}
          description: "{{ $value }} voters are reachable, and all of them are needed for a majority. Bring the missing ones back, or replace them."
      - alert: QuorumlockDegraded
        expr: max by (job) (quorumlock_voters_reachable) < max by (job) (quorumlock_voters and max_over_time(quorumlock_ready[1m]) == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A replica of {{ $labels.job }} is missing
          description: "{{ $value }} voters are reachable. Locks go on, with less to spare."
      - alert: QuorumlockTooFewVoters
        # With Discover, a voter that has failed is removed, so the two alerts above see no missing voter. A pod in a crash
        # loop votes now and then, which would reset a `for`. So this asks for five of the last ten minutes.
        expr: count_over_time(count by (job) (quorumlock_voters_wanted > quorumlock_voters)[10m:30s]) >= 10
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has fewer voters than its instances allow"
          description: An instance has a failed disk, hangs or keeps crashing, so the cluster survives fewer failures. `quorumlock status` names it, and gives the next step. The alert ends about five minutes after the repair.
      - alert: QuorumlockQuorumOnOneMachine
        # In a rolling update, a new instance may vote beside an old one on the same machine for a while.
        expr: max by (job) (quorumlock_quorum_on_one_machine) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: One machine hosts a quorum of the voters of {{ $labels.job }}
          description: Locking stops if that machine fails. `quorumlock status` names the voters. Spread the instances over at least three machines.
      - alert: QuorumlockReplicaNotReady
        expr: quorumlock_ready == 0 or quorumlock_failed == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot lock"
          description: It has failed, is cut off from the majority, or waits to be added or for a new cluster. Its log says which.
      - alert: QuorumlockSessionsLost
        expr: sum by (job, instance) (increase(quorumlock_holds_lost_total{cause="session_expired"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lost locks because its session was not renewed in time"
          description: Its process was stalled or cut off for longer than the TTL allows, or the cluster had no majority.
      - alert: QuorumlockSingletonFailing
        # With a long backoff the failures are far apart, but nobody leads between them.
        expr: |
          sum by (job, name, exported_name) (increase(quorumlock_election_failures_total[3h])) > 2.5
          and (
            sum by (job, name, exported_name) (increase(quorumlock_election_failures_total[10m])) > 0
              or max by (job, name, exported_name) (quorumlock_election_leading) == 0
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The singleton {{ or $labels.exported_name $labels.name }} of {{ $labels.job }} keeps failing
          description: Its function or its health check fails again and again, or it keeps losing its lock. `quorumlock election NAME` shows the last error, and `quorumlock retry NAME` ends the backoff. The alert ends once a process leads, and nothing has failed for ten minutes.
      - alert: QuorumlockSpreadLeaderless
        # Every process that lists a key reports it. A hand-off is too short to be counted.
        expr: max by (job, name, exported_name) (quorumlock_spread_keys_leaderless) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Keys of the spread {{ or $labels.exported_name $labels.name }} of {{ $labels.job }} have no leader
          description: "{{ $value }} keys run nowhere. `quorumlock failing` lists them, and `quorumlock elections` shows which processes take no keys. `quorumlock lock NAME` shows if something else holds a key's lock."
      - alert: QuorumlockSpreadFailing
        # A failing key keeps its lock, so the alert above misses it. The range bridges its move to another process.
        expr: max by (job, name, exported_name) (max_over_time(quorumlock_spread_keys_failing[1m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Keys of the spread {{ or $labels.exported_name $labels.name }} of {{ $labels.job }} keep failing
          description: "`quorumlock failing` lists the keys with their processes and errors. `quorumlock election NAME` shows one key, and `quorumlock retry NAME` ends its backoff."
      - alert: QuorumlockSpreadManyFailing
        # A fifth of the keys must fail. In a small spread that is only a key or two, so it also takes five keys, or else all.
        # The sum comes before the range, because a key that moves would otherwise count in both processes. The delay lets a
        # single broken process give its keys away.
        expr: |
          max_over_time(sum by (job, name, exported_name) (quorumlock_spread_keys_failing)[1m:15s])
            >= max by (job, name, exported_name) (max_over_time(quorumlock_spread_keys[1m]) > 0) / 5
            >= clamp_max(max by (job, name, exported_name) (max_over_time(quorumlock_spread_keys[1m])), 5)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A large share of the keys of the spread {{ or $labels.exported_name $labels.name }} of {{ $labels.job }} fails
          description: "{{ $value }} keys fail, which is at least a fifth of all. Something that they all need is probably down. `quorumlock failing` lists their errors. The keys resume by themselves after the repair."
      - alert: QuorumlockSpreadDeadlyKey
        # The series vanishes with each process that the key kills, which would reset a `for`. So this asks for six of the
        # last 20 minutes. A harmless key that has died three times beside the deadly key is named for four minutes at most.
        expr: count_over_time(group by (job, name, exported_name, key, exported_key) (quorumlock_spread_deadly_key)[20m:1m]) >= 6
        labels:
          severity: warning
        annotations:
          summary: The key {{ or $labels.exported_key $labels.key | printf "%q" }} of the spread {{ or $labels.exported_name $labels.name }} of {{ $labels.job }} kills the processes that run it
          description: Several processes have died soon after they started it. It is tried again after a pause, and may kill another. `quorumlock election NAME` shows the deaths and the next try, where NAME is the prefix and the key. Take the key off the list, or repair the function. The alert ends about 15 minutes after that.
      - alert: QuorumlockSpreadProcessFailing
        # A process on which no key works gives its keys away, so it has no failing keys. After a pause of up to five minutes
        # it tries one key, which may take five more minutes to fail. The ranges bridge that. The `for` is longer than the
        # ranges, so that a process that has lost its keys once fires nothing.
        expr: increase(quorumlock_spread_failures_total[12m]) > 0 and min_over_time(quorumlock_spread_keys_held[7m]) == 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot run the keys of the spread {{ or $labels.exported_name $labels.name }}"
          description: Each key that it tries fails or is lost, so it leaves the keys to the other processes. Its log has the errors. It gets a share again once a key works there.
      - alert: QuorumlockSpreadListFailing
        expr: quorumlock_spread_list_failing == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot list the keys of the spread {{ or $labels.exported_name $labels.name }}"
          description: Its last list stays in force, so it starts no new key and stops no removed key. Its log has the error.
      - alert: QuorumlockElections
        # The counter adds up all Raft groups, and has_leader has a series for each.
        expr: |
          max by (job) (increase(quorumlock_leader_changes_total[1h]))
            > 10 * max by (job) (count by (job, instance) (quorumlock_has_leader))
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} changes its leader again and again"
          description: Stalled processes, slow disks and lossy networks do that. Nothing is granted during an election.
      - alert: QuorumlockDisksLost
        # Replacing each of five disks once stays below the threshold. With Discover, every update replaces the replicas.
        expr: |
          max by (job) (increase(quorumlock_member_changes_total{step="added"}[1h])) >= 6
            unless on (job) last_over_time(quorumlock_founded_timestamp_seconds[1h])
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} replaces replicas again and again"
          description: A replica probably loses its directory at each restart. The dashboard's cluster page and the log line `members changed` have its address.
      - alert: QuorumlockSlowDisk
        # A quantile is interpolated within its bucket, so only a comparison with a bucket's bound is exact. To change the
        # threshold, multiply or divide it by four. The mean is exact at any value.
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(quorumlock_log_sync_seconds_bucket[10m]))) > 0.262144
            or sum by (job, instance) (rate(quorumlock_log_sync_seconds_sum[10m])) / sum by (job, instance) (rate(quorumlock_log_sync_seconds_count[10m])) > 0.2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: More than 1% of the writes to the log take over 262 ms, or their mean is over 200 ms. Each grant waits for the disks of a majority.
      - alert: QuorumlockNoSnapshots
        expr: quorumlock_entries_since_snapshot > 500000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} writes no snapshots"
          description: The log on its disk grows. Is the disk full?
      - alert: QuorumlockCertificateExpires
        # Fires in the last twentieth of the lifetime, and at most seven days ahead. Vault Agent renews as late as about
        # nine tenths into the lifetime. If your issuer renews earlier, lower the divisor to be warned earlier.
        expr: |
          quorumlock_certificate_expiry_timestamp_seconds - time() < 7 * 86400
            unless quorumlock_certificate_expiry_timestamp_seconds - time()
              > (quorumlock_certificate_expiry_timestamp_seconds - quorumlock_certificate_start_timestamp_seconds) / 20
        labels:
          severity: warning
        annotations:
          summary: The TLS certificate of {{ $labels.instance }}, or its authority, ends in {{ $value | humanizeDuration }}
          description: Its renewal is overdue. No replica connects to one whose certificate has ended. Replace the files, and no restart is needed.
      - alert: QuorumlockUpgradeUnfinished
        expr: quorumlock_level < quorumlock_max_level
        for: 1d
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.instance }} supports a higher feature level than is in force"
          description: Another replica is down or has an older version.
  # The cost of these rules grows with the number of scheduled jobs. In a group of their own, they delay no critical alert.
  - name: quorumlock-jobs
    interval: 1m # with more than 5m, the recording rule would miss processes, and JobSkipped would fire for runs that happened
    rules:
      # When a process was last there to run the job. Such a process knew of a success, or was ready for a run that was due.
      # QuorumlockJobSkipped needs three hours of this, which is too much to compute at each evaluation. The subquery covers
      # the time between two evaluations.
      - record: job_name:quorumlock_job_last_seen_timestamp_seconds:max5m
        expr: |
          max_over_time((
            time() * group by (job, name, exported_name) (
              quorumlock_job_last_success_timestamp_seconds
                or (quorumlock_job_due_timestamp_seconds <= time() + 15) > quorumlock_job_last_unknown_timestamp_seconds
                  and on (job, instance) quorumlock_ready == 1
            )
          )[5m:15s])
      - alert: QuorumlockJobOverdue
        # A process may know only an older time, so the latest counts. In a rolling update that is briefly wrong in either
        # direction, which would reset a `for`. So this asks for two and a half of the last ten minutes.
        expr: count_over_time((time() - max by (job, name, exported_name) (quorumlock_job_due_timestamp_seconds) > 600)[10m:30s]) >= 5
        labels:
          severity: warning
        annotations:
          summary: The scheduled job {{ or $labels.exported_name $labels.name }} of {{ $labels.job }} is overdue
          description: A run was due over ten minutes ago, and none has succeeded since. `quorumlock job NAME` shows why, and `quorumlock jobs run NAME` starts a run now. The alert ends about eight minutes after a success.
      - alert: QuorumlockJobSkipped
        # The first line covers a skip that a process has found.
        #
        # The second part covers a run that fell due while all processes were down, and took the job's record with them. The
        # new processes can only call that run unknown. But Prometheus knows until when an old process was there to run it.
        # That part ends with the next run, or after three hours. It takes the recording rule's last value, because an earlier
        # value can be too high: Prometheus marks a removed target as stale up to two scrapes late.
        expr: |
          max by (job, name, exported_name) (max_over_time(quorumlock_job_last_skip_timestamp_seconds[1h])) > time() - 3600
          or
          max by (job, name, exported_name) (max_over_time(quorumlock_job_last_unknown_timestamp_seconds[1h]))
            > 15 + max by (job, name, exported_name) (last_over_time(job_name:quorumlock_job_last_seen_timestamp_seconds:max5m[3h]))
        labels:
          severity: warning
        annotations:
          summary: The scheduled job {{ or $labels.exported_name $labels.name }} of {{ $labels.job }} has skipped a run
          description: It will not be made up by itself. `quorumlock job NAME` shows the cause and the missed times. `quorumlock jobs run -planned TIME NAME` makes up a run.
      - alert: QuorumlockJobFailed
        # A frequent job can lose every second run, and never be overdue.
        expr: max by (job, name, exported_name) (max_over_time(quorumlock_job_last_failure_timestamp_seconds[1h])) > time() - 3600
        labels:
          severity: info
        annotations:
          summary: A run of the scheduled job {{ or $labels.exported_name $labels.name }} of {{ $labels.job }} has failed
          description: It will not be retried. `quorumlock job NAME` shows the error and the planned time. `quorumlock jobs run -planned TIME NAME` repeats the run. The alert ends after an hour.
