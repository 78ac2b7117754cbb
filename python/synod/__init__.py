"""Reads synod's snapshots in parallel, and writes results back (docs/how-to/spark.md).

This module needs only redis-py. The modules synod.spark and synod.dask import their engines.
"""
from .cluster import Cluster, SynodError
from .snapshot import Snapshot, SnapshotExpired, Split

__all__ = ["Cluster", "Snapshot", "SnapshotExpired", "Split", "SynodError"]
