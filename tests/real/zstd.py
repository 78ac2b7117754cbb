"""Decompresses the objects of a backup, for the tests that search them."""
import ctypes
import re


def zstd_frames(data):
    """Yields the contents of the zstd frames at any offset of `data`."""
    zstd, out = ctypes.CDLL("libzstd.so.1"), ctypes.create_string_buffer(4 << 20)
    zstd.ZSTD_findFrameCompressedSize.restype = zstd.ZSTD_decompress.restype = ctypes.c_ssize_t  # negative on failure
    for magic in re.finditer(re.escape(b"\x28\xb5\x2f\xfd"), data):
        rest = data[magic.start():]
        size = zstd.ZSTD_findFrameCompressedSize(rest, ctypes.c_size_t(len(rest)))
        size = size if size < 0 else zstd.ZSTD_decompress(out, ctypes.c_size_t(len(out)), rest, ctypes.c_size_t(size))
        if size > 0:
            yield out[:size]
