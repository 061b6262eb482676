# These metrics come from kube-state-metrics. The hour of tolerance keeps frequent backups from always appearing late,
# and the delay exceeds the job's deadline.
groups:
- name: coord-backup
  rules:
  - alert: backups are not succeeding
    expr: >-
      group by (cronjob) (
        max by (cronjob) (kube_cronjob_status_last_schedule_time{cronjob="coord-backup"})
          unless max by (cronjob) (kube_cronjob_status_last_schedule_time{cronjob="coord-backup"})
            < max by (cronjob) (kube_cronjob_status_last_successful_time{cronjob="coord-backup"}) + 3600
        or kube_cronjob_spec_suspend{cronjob="coord-backup"} == 1
      )
    for: 90m
    labels:
      severity: warning
    annotations:
      summary: "The CronJob {{ $labels.cronjob }} makes no backups"
      description: "The last run of {{ $labels.cronjob }} has not succeeded, or the CronJob is suspended. Check the events of its jobs and the logs of their pods."
