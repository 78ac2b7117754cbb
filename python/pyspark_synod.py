"""Registers the format "synod". Spark imports each installed module whose name starts with
pyspark_, and registers its DefaultSource.
"""
from synod.spark import SynodDataSource as DefaultSource

__all__ = ["DefaultSource"]
