"""The outcomes of a scheduled run, which `Timetable` and the scheduler plugins store alike."""

from typing import Final

RUNNING: Final = "running"
"""The outcome of a run whose end has not been recorded."""
WAITING: Final = "waiting"
"""The outcome of a failed run that will be retried."""
DONE: Final = "done"
FAILED: Final = "failed"
INTERRUPTED: Final = "interrupted"
"""The worker crashed or lost the job's lock before it recorded the end of the run."""
SKIPPED: Final = "skipped"
"""An operator skipped the run, or the scheduled times were never started. `error` gives the reason."""

ERROR_MAX: Final = 300
"""How many characters of an error message a record keeps."""
