"""Muster from Python: `Client` calls a cluster, `Pipeline` makes a job of functions, and `task` is for tasks."""

from . import task
from .client import Client
from .context import Context
from .errors import JobFailed, MusterError
from .job import Job
from .pipeline import Pipeline, Result, Template

__all__ = ["Client", "Context", "Job", "JobFailed", "MusterError", "Pipeline", "Result", "Template", "task"]
