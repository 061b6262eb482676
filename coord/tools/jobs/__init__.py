"""The commands on scheduled jobs.

Start with `search`, which finds and reads jobs. `listing` describes and controls them, and
`apscheduler_removal` deletes the znodes of an APScheduler job.
"""
