"""The Django project of the pods. Its migrations are written while they run."""
