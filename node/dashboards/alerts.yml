# Alert rules for Prometheus: `promtool check rules alerts.yml`. The scrape job is called "quoit".
# The annotation `runbook` names a section of the manual, which the package installs under /usr/share/doc/quoit.
groups:
  - name: quoit
    rules:
      - alert: QuoitNodeDown
        expr: up{job="quoit"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          action: "systemctl status and journalctl on its host; one node down is survived, two may not be"
          runbook: "runbooks.md#a-node-is-down"
      - alert: QuoitNodeNotServing
        expr: quoit_serving == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has been starting for 5 minutes"
          action: "its status line says what it waits for: systemctl status quoit"
          runbook: "runbooks.md#a-node-does-not-serve"
      - alert: QuoitProblems
        expr: quoit_problems > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports problems: {{ $value }}"
          action: "quoit status names them, and what to do"
          runbook: "runbooks.md#where-to-begin"
      - alert: QuoitUnavailable
        expr: >
          sum by (job) (rate(quoit_requests_total{outcome=~"unavailable|unknown"}[5m]))
          / sum by (job) (rate(quoit_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "more than 1 % of all requests cannot be done, or end as unknown"
          action: "quoit status: too few replicas of some keys are up"
          runbook: "runbooks.md#requests-fail"
      - alert: QuoitOverloaded
        expr: rate(quoit_requests_total{outcome="overloaded"}[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses requests because its queues are full"
          action: "fewer requests, or more nodes; quoit bench tells what the hosts can do"
          runbook: "runbooks.md#overload-and-quotas"
      - alert: QuoitClientRefused
        expr: rate(quoit_pool_refusals_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses a client that has its share of the {{ $labels.pool }}"
          action: "quoit status names the client"
          runbook: "runbooks.md#overload-and-quotas"
      - alert: QuoitSlowSyncs
        expr: >
          histogram_quantile(0.99, sum by (instance, le) (rate(quoit_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "syncs of {{ $labels.instance }}'s log take more than 100 ms"
          action: "look at its disk"
          runbook: "runbooks.md#a-slow-disk"
      - alert: QuoitDamage
        expr: increase(quoit_unreadable_total[1h]) > 0 or quoit_scrub_damage > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has met damage on its disk"
          action: "quoit scrub status; the others answer meanwhile, but look at the disk"
          runbook: "runbooks.md#damaged-files"
      - alert: QuoitDirectoryFailed
        expr: quoit_directory_works == 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its data directory {{ $labels.directory }}"
          action: "quoit disks; mount the disk and restart the node, or replace the disk"
          runbook: "runbooks.md#one-of-several-disks-fails"
      - alert: QuoitDiskNearlyFull
        expr: quoit_disk_size_bytes > 0 and on (instance) (quoit_disk_free_bytes < 2^30 or quoit_disk_free_bytes < ignoring (part) quoit_storage_bytes{part="tables"} / 2 or on (instance) quoit_directory_nearly_full == 1)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the disk of {{ $labels.instance }} has too little space for compactions"
          action: "quoit status; delete snapshots, enlarge the disk, or add nodes"
          runbook: "runbooks.md#a-full-disk"
      - alert: QuoitDiskFillsUp
        expr: predict_linear(max_over_time(quoit_disk_free_bytes[10m])[6h:10m], 3 * 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full within three days"
          action: "unless data is moving to this node: enlarge the disk, or add nodes"
          runbook: "runbooks.md#a-full-disk"
      - alert: QuoitBackupMissed
        expr: min by (job) (quoit_backup_age_seconds) > 2 * max by (job) (quoit_backup_interval_seconds)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "no backup has become complete for {{ $value | humanizeDuration }}"
          action: "quoit status; quoit backup list says which parts are missing; then quoit backup now"
          runbook: "runbooks.md#backups-fail"
      - alert: QuoitBackupFails
        expr: increase(quoit_backup_failures_total[10m]) > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot make, upload or delete its parts of backups"
          action: "quoit backup show names the cause"
          runbook: "runbooks.md#backups-fail"
      - alert: QuoitTableLags
        expr: max by (job, table_id) (quoit_table_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the feed and the indexes of table {{ $labels.table_id }} are {{ $value | humanizeDuration }} behind its writes"
          action: "quoit status names the table and the cause: nodes are down, or the writes are too many"
          runbook: "runbooks.md#a-feed-or-an-index-lags"
      - alert: QuoitSweepWaits
        expr: sum by (job, table_id) (changes(quoit_table_sweep_ratio[30m])) == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "a change of the feed or the indexes of table {{ $labels.table_id }} makes no progress"
          action: "quoit status says what it waits for: it needs all members"
          runbook: "runbooks.md#a-feed-or-an-index-lags"
      - alert: QuoitHintsWait
        expr: quoit_hints_oldest_seconds > 6 * 3600
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has kept writes for {{ $labels.target }} for 6 hours"
          action: "bring it back; hints are dropped after [repair] hint_hours, then comparing takes longer"
          runbook: "runbooks.md#a-node-is-down"
      - alert: QuoitChunksLost
        expr: increase(quoit_worker_chores_total{chore="lost_chunks"}[1d]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has found objects with too few fragments"
          action: "restore the bucket from a backup; that writes only the objects that lack chunks or differ"
          runbook: "runbooks.md#damaged-files"
      - alert: QuoitTableFull
        expr: max by (job, table_id) (quoit_table_full) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the table with the id {{ $labels.table_id }} has reached its quota, and refuses data"
          action: "quoit status names it: delete data, or raise its --max-bytes"
          runbook: "runbooks.md#overload-and-quotas"
      - alert: QuoitJobFails
        expr: quoit_failing_jobs > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} background jobs of {{ $labels.instance }} keep failing"
          action: "quoit jobs shows their errors"
          runbook: "runbooks.md#a-background-job-fails"
      - alert: QuoitClockOffset
        expr: abs(quoit_clock_offset_seconds) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the clock of {{ $labels.member }} is {{ $value }} s off, as {{ $labels.instance }} sees it"
          action: "see whether NTP runs on both"
          runbook: "runbooks.md#a-wrong-clock"
      - alert: QuoitRecordsDiffer
        expr: max by (job) (quoit_cluster_epoch) - min by (job) (quoit_cluster_epoch) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the nodes have different versions of the cluster record"
          action: "quoit status: somebody cannot reach the others"
          runbook: "runbooks.md#nodes-do-not-reach-each-other"
      - alert: QuoitCertificateExpires
        # A node with a cluster secret renews its own certificate when 19 days are left.
        expr: >
          quoit_certificate_expiry_seconds{certificate!="node"} < 21 * 86400
          or quoit_certificate_expiry_seconds{certificate="node"} < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "the {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "replace the certificate: security.md has the steps for each kind"
          runbook: "runbooks.md#a-certificate-expires"
