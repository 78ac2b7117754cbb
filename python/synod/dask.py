"""Reads a snapshot as a Dask bag."""
import dask.bag

from .write import FENCE_PREFIX


def split_records(splits, match, kind):
    return [record for split in splits for batch, _ in split.batches(match, kind)
            for record in batch if not record[0].startswith(FENCE_PREFIX)]


def read_bag(snapshot, match="*", kind=None, splits=32):
    """Returns a bag of (key, type, value), as Split.batches yields them, with one partition per
    split. Compute it while `snapshot` is open. A partition must fit into a worker's memory.
    """
    bag = dask.bag.from_sequence(snapshot.splits(splits), partition_size=1)
    return bag.map_partitions(split_records, match, kind)
