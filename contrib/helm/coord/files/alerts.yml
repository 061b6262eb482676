# Alerts for Prometheus. The first group is coord's own. The second one has the examples in ZooKeeper's manual (Apache
# License 2.0). Its rules for connections, open files and memory compare with the limits of the process, and its rule
# for latency uses only recent requests. Adjust the numbers to your ensemble. Every rule selects the job "coord" of
# prometheus.yml; give each ensemble and each standalone server a job of its own.
#
#     promtool check rules alerts.yml
groups:
- name: coord
  rules:
  - alert: the ensemble has no leader
    expr: min by (job) (time_without_leader{job="coord"}) > 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "No server of {{ $labels.job }} has a leader"
      description: "The servers of {{ $labels.job }} serve no clients: too few of them reach each other. Their logs name the reasons."

  - alert: a member has no leader
    expr: time_without_leader{job="coord"} > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} has no leader"
      description: "{{ $labels.instance }} of job {{ $labels.job }} serves no clients, since it has not joined a leader for {{ $value }} ms. Its log names the reason."

  # Only a leader reports leader_uptime, and only a standalone server lacks quorum_size. If Prometheus restarts during an
  # election, it still returns the former leader's last sample for up to five minutes, so do not shorten the delay.
  - alert: the servers do not form one ensemble
    expr: count by (job) (leader_uptime{job="coord"} or (znode_count{job="coord"} unless quorum_size{job="coord"})) > 1
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: "{{ $value }} servers of {{ $labels.job }} are leaders or standalone servers"
      description: "These servers of {{ $labels.job }} have separate data, and can grant the same lock. Run `coord members`, and compare the server lines of their zoo.cfg files. The manual describes the repair under Split brain."

  - alert: no further voter may fail
    expr: spare_voters{job="coord"} == 0 and quorum_size{job="coord"} > 2
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "One more failure stops the ensemble of {{ $labels.instance }}"
      description: "{{ $labels.instance }} leads with the least possible majority: if one more voter fails, no client is served."

  - alert: there are fewer voters than servers
    expr: count by (job) (up{job="coord"}) - max by (job) (quorum_size{job="coord"} + listed_observers{job="coord"}) > 0
    for: 15m
    labels:
      severity: critical
    annotations:
      summary: "Some servers of {{ $labels.job }} have no vote"
      description: "{{ $value }} servers of {{ $labels.job }} are not in the ensemble's configuration, so it tolerates fewer failures than it should. Their logs show how to add them."

  - alert: members have different data
    expr: increase(digest_mismatches_count{job="coord"}[1h]) > 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "A member's state differs from that of {{ $labels.instance }}"
      description: "Clients of {{ $labels.job }} can read different data from different members. The log of {{ $labels.instance }} names the other member. Start every member that is down, so that the one which differs from the quorum stops."

  - alert: a disk hangs
    expr: disk_unresponsive_time{job="coord"} > 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "The disk of {{ $labels.instance }} is not responding"
      description: "The disk of {{ $labels.instance }} has not responded for {{ $value }} ms, so this server cannot store writes. Do not restart another member until the disk is repaired."

  # Each deletion makes room for a moment, so the metric alternates while a producer outruns its consumers.
  - alert: the memory is full
    expr: max_over_time(memory_full{job="coord"}[5m]) > 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "The memory of {{ $labels.instance }} is full"
      description: "{{ $labels.instance }} has refused writes that add data in the last 5 minutes. Stop the program that adds data, and delete data before you restart any member. `coord members` shows which members need a restart."

  - alert: a disk is almost full
    expr: 1 - disk_free_ratio{job="coord"} > 0.85
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "A disk of {{ $labels.instance }} is almost full"
      description: "The volume of dataDir or dataLogDir of {{ $labels.instance }} is {{ $value | humanizePercentage }} full. On a full disk, the server stops serving."

  - alert: snapshots are failing
    expr: increase(snapshot_error_count{job="coord"}[1h]) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "A snapshot of {{ $labels.instance }} has failed"
      description: "A snapshot of {{ $labels.instance }} has failed in the last hour. Its log names the reason. After an update of coord or Python, restart the server. Otherwise check its memory limit and its disk."

  - alert: the archive is failing
    expr: archive_failing{job="coord"} > 0
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} cannot archive its log"
      description: "{{ $labels.instance }} cannot write to archiveDir, so a restore from the archive would lack the latest writes. Its log names the reason."

  - alert: log lines are dropped
    expr: increase(log_lines_dropped_count{job="coord"}[5m]) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} drops log lines"
      description: "The program that reads the log of {{ $labels.instance }} is blocked or too slow."

  - alert: a member is protected less than others
    expr: missing_guards{job="coord"} > 0
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} lets in whom other members refuse"
      description: "The zoo.cfg of {{ $labels.instance }} lacks {{ $value }} of the protections that other members have. Its log names them."

  - alert: a certificate expires soon
    expr: certificate_expiration_timestamp_seconds{job="coord"} - time() < 30 * 86400
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }}: a certificate in {{ $labels.file }} expires soon"
      description: "{{ $labels.subject }} in {{ $labels.file }}, which {{ $labels.instance }} uses for {{ $labels.used_for }}, expires in {{ $value | humanizeDuration }}."

  # Lists last from hours to months, so the threshold is a fraction of the lifetime.
  - alert: a revocation list expires soon
    expr: crl_expiration_timestamp_seconds{job="coord"} - time() < 0.03 * crl_lifetime_seconds{job="coord"}
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "Instance {{ $labels.instance }}: a revocation list in {{ $labels.file }} expires soon"
      description: "The list of {{ $labels.subject }} expires in {{ $value | humanizeDuration }}, and {{ $labels.instance }} then rejects every certificate of that CA. Put the CA's new list into {{ $labels.file }}."

- name: zk-alert-example
  rules:
  - alert: ZooKeeper server is down
    expr: up{job="coord"} == 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "Instance {{ $labels.instance }} ZooKeeper server is down"
      description: "{{ $labels.instance }} of job {{$labels.job}} ZooKeeper server is down: [{{ $value }}]."

  - alert: create too many znodes
    expr: znode_count{job="coord"} > 1000000
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} create too many znodes"
      description: "{{ $labels.instance }} of job {{$labels.job}} create too many znodes: [{{ $value }}]."

  - alert: create too many connections
    expr: num_alive_connections{job="coord"} / max_file_descriptor_count{job="coord"} > 0.7
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} create too many connections"
      description: "{{ $labels.instance }} of job {{$labels.job}} has connections for {{ $value | humanizePercentage }} of its limit of open files."

  - alert: znode total occupied memory is too big
    expr: approximate_data_size{job="coord"} /1024 /1024 > 1 * 1024 # more than 1024 MB(1 GB)
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} znode total occupied memory is too big"
      description: "{{ $labels.instance }} of job {{$labels.job}} znode total occupied memory is too big: [{{ $value }}] MB."

  - alert: set too many watch
    expr: watch_count{job="coord"} > 10000
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} set too many watch"
      description: "{{ $labels.instance }} of job {{$labels.job}} set too many watch: [{{ $value }}]."

  - alert: a leader election happens
    expr: increase(election_time_count{job="coord"}[5m]) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} a leader election happens"
      description: "{{ $labels.instance }} of job {{$labels.job}} a leader election happens: [{{ $value }}]."

  - alert: open too many files
    expr: open_file_descriptor_count{job="coord"} / max_file_descriptor_count{job="coord"} > 0.8
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} open too many files"
      description: "{{ $labels.instance }} of job {{$labels.job}} uses {{ $value | humanizePercentage }} of its limit of open files."

  - alert: fsync time is too long
    expr: rate(fsynctime_sum{job="coord"}[1m]) > 100
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} fsync time is too long"
      description: "{{ $labels.instance }} of job {{$labels.job}} fsync time is too long: [{{ $value }}]."

  - alert: take snapshot time is too long
    expr: rate(snapshottime_sum{job="coord"}[5m]) > 100
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} take snapshot time is too long"
      description: "{{ $labels.instance }} of job {{$labels.job}} take snapshot time is too long: [{{ $value }}]."

  # avg_latency covers the server's whole uptime, so it hides a recent rise. The delay must exceed the window, or one slow
  # request would raise the alert. Requests also wait during an election, which has an alert of its own.
  - alert: avg latency is too high
    expr: >-
      1000 * rate(request_duration_seconds_sum{job="coord"}[2m]) / rate(request_duration_seconds_count{job="coord"}[2m]) > 100
      unless ignoring (kind) increase(election_time_count{job="coord"}[2m]) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} avg latency is too high"
      description: "A {{ $labels.kind }} on {{ $labels.instance }} of job {{ $labels.job }} has recently taken {{ $value | humanize }} ms on average. Check the members' disks, their CPU load and the network between them."

  # A server can refuse writes from 78%. One that does not measure its use has only the resident size.
  - alert: MemoryFillingUp
    expr: (memory_used_bytes{job="coord"} or process_resident_memory_bytes{job="coord"}) / process_memory_limit_bytes{job="coord"} > 0.75
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Memory filling up (instance {{ $labels.instance }})"
      description: "Memory is filling up (> 75%)\n labels: {{ $labels }}  value = {{ $value }}\n"
