# Alerts for Prometheus. The first group is coord's own. The second one has the examples in ZooKeeper's manual (Apache
# License 2.0). Only its last rule differs: it is about the memory of the process, not of Java. Adjust the numbers to
# your ensemble.
#
#     promtool check rules alerts.yml
groups:
- name: coord
  rules:
  - alert: the ensemble has no leader
    expr: min by (job) (time_without_leader) > 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "No server of {{ $labels.job }} has a leader"
      description: "The servers of {{ $labels.job }} serve no clients: too few of them reach each other. Their logs name the reasons."

  - alert: a member has no leader
    expr: time_without_leader > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} has no leader"
      description: "{{ $labels.instance }} of job {{ $labels.job }} serves no clients, since it has not joined a leader for {{ $value }} ms. Its log names the reason."

  - alert: no further voter may fail
    expr: spare_voters == 0 and quorum_size > 2
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: "One more failure stops the ensemble of {{ $labels.instance }}"
      description: "{{ $labels.instance }} leads with the least possible majority: if one more voter fails, no client is served."

  - alert: a disk hangs
    expr: disk_unresponsive_time > 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "The disk of {{ $labels.instance }} is not responding"
      description: "The disk of {{ $labels.instance }} has not responded for {{ $value }} ms, so this server cannot store writes. Do not restart another member until the disk is repaired."

  - alert: a member is protected less than others
    expr: missing_guards > 0
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} lets in whom other members refuse"
      description: "The zoo.cfg of {{ $labels.instance }} lacks {{ $value }} of the protections that other members have. Its log names them."

  - alert: a certificate expires soon
    expr: certificate_expiration_timestamp_seconds - time() < 30 * 86400
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }}: a certificate in {{ $labels.file }} expires soon"
      description: "{{ $labels.subject }} in {{ $labels.file }}, which {{ $labels.instance }} uses for {{ $labels.used_for }}, expires in {{ $value | humanizeDuration }}."

- name: zk-alert-example
  rules:
  - alert: ZooKeeper server is down
    expr:  up == 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: "Instance {{ $labels.instance }} ZooKeeper server is down"
      description: "{{ $labels.instance }} of job {{$labels.job}} ZooKeeper server is down: [{{ $value }}]."

  - alert: create too many znodes
    expr: znode_count > 1000000
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} create too many znodes"
      description: "{{ $labels.instance }} of job {{$labels.job}} create too many znodes: [{{ $value }}]."

  - alert: create too many connections
    expr: num_alive_connections > 50 # suppose we use the default maxClientCnxns: 60
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} create too many connections"
      description: "{{ $labels.instance }} of job {{$labels.job}} create too many connections: [{{ $value }}]."

  - alert: znode total occupied memory is too big
    expr: approximate_data_size /1024 /1024 > 1 * 1024 # more than 1024 MB(1 GB)
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} znode total occupied memory is too big"
      description: "{{ $labels.instance }} of job {{$labels.job}} znode total occupied memory is too big: [{{ $value }}] MB."

  - alert: set too many watch
    expr: watch_count > 10000
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} set too many watch"
      description: "{{ $labels.instance }} of job {{$labels.job}} set too many watch: [{{ $value }}]."

  - alert: a leader election happens
    expr: increase(election_time_count[5m]) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} a leader election happens"
      description: "{{ $labels.instance }} of job {{$labels.job}} a leader election happens: [{{ $value }}]."

  - alert: open too many files
    expr: open_file_descriptor_count > 300
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} open too many files"
      description: "{{ $labels.instance }} of job {{$labels.job}} open too many files: [{{ $value }}]."

  - alert: fsync time is too long
    expr: rate(fsynctime_sum[1m]) > 100
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} fsync time is too long"
      description: "{{ $labels.instance }} of job {{$labels.job}} fsync time is too long: [{{ $value }}]."

  - alert: take snapshot time is too long
    expr: rate(snapshottime_sum[5m]) > 100
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} take snapshot time is too long"
      description: "{{ $labels.instance }} of job {{$labels.job}} take snapshot time is too long: [{{ $value }}]."

  - alert: avg latency is too high
    expr: avg_latency > 100
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: "Instance {{ $labels.instance }} avg latency is too high"
      description: "{{ $labels.instance }} of job {{$labels.job}} avg latency is too high: [{{ $value }}]."

  - alert: MemoryFillingUp
    expr: process_resident_memory_bytes / process_memory_limit_bytes > 0.8
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: "Memory filling up (instance {{ $labels.instance }})"
      description: "Memory is filling up (> 80%)\n labels: {{ $labels }}  value = {{ $value }}\n"
