"""A client for applications (docs/how-to/libraries.md), and parallel reads of snapshots
(docs/how-to/spark.md).

This module needs only redis-py. The modules synod.spark and synod.dask import their engines.
"""
from .client import Client
from .cluster import Cluster, SynodError
from .lock import Lock, LockLost, LockTimeout
from .pool import OutcomeUnknown, Unavailable
from .snapshot import Snapshot, SnapshotExpired, Split

__all__ = ["Client", "Cluster", "Lock", "LockLost", "LockTimeout", "OutcomeUnknown", "Snapshot",
           "SnapshotExpired", "Split", "SynodError", "Unavailable"]
