"""Plugins that coordinate the workers of other frameworks through coord.

===========================  ========================================================================
`coord.contrib.celery`       A highly available Celery beat: one of several processes sends the tasks
`coord.contrib.apscheduler`  An executor with which only one of several schedulers runs each job
`coord.contrib.django`       A command that runs migrations under a distributed lock
`coord.contrib.starlette`    A managed client for FastAPI and Starlette applications
`coord.contrib.torchrun`     A rendezvous backend for PyTorch that survives the loss of any host
===========================  ========================================================================

Start with the module for your framework. The other modules are internal. Each plugin needs its framework,
which the extra of the same name installs (``coord[torch]`` for torchrun).
"""
