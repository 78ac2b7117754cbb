"""An ext4 file system on a loop device, which can fill up and lose power. It needs root."""
import contextlib
import fcntl
import os
import pathlib
import struct

from harness import Skip, expect, run, until

EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


class Disk:
    """A power cut loses the page cache and the uncommitted part of the journal. It keeps all that
    has reached the device, like a disk without a volatile cache.
    """

    def __init__(self, env, name, mib):
        self.path, self.image = pathlib.Path(env.dir, name), pathlib.Path(env.dir, name + ".img")
        self.path.mkdir()
        # Without lazy initialization, the kernel does not write to the device on its own.
        for command in (["mkfs.ext4", "-q", "-m", "0", "-N", "65536", "-E", "lazy_itable_init=0", self.image, f"{mib}M"], self._mount_command()):
            if (done := run(command)).returncode:
                raise Skip(f"cannot make a file system on a loop device: {done.stderr.strip()}")
        env.cleanup(self._unmount)
        (self.path / "control").write_bytes(b"synced")  # overwriting it works on a full disk too
        self.sync()

    def _mount_command(self):
        return ["mount", "-o", "loop", self.image, self.path]

    def _unmount(self):
        """The files of a dead process stay open until the kernel has torn down its io_uring."""
        until(60, f"{self.path} is unmounted", lambda: run(["umount", self.path]).returncode == 0)

    def sync(self):
        run(["sync", "--file-system", self.path], check=True)

    def fill(self, free_bytes):
        """Takes the space beyond `free_bytes`. Call it again if the node may have freed some."""
        with open(self.path / "filler", "ab") as filler:
            space = os.statvfs(self.path)
            with contextlib.suppress(OSError):  # nothing is left, or another writer was faster
                os.posix_fallocate(filler.fileno(), filler.tell(), space.f_bavail * space.f_frsize - free_bytes)
            os.fsync(filler.fileno())

    def free(self):
        with open(self.path / "filler", "wb") as filler:
            os.fsync(filler.fileno())  # or a power cut would fill the disk again

    def cut_power(self):
        """Stops the file system without a flush, just after an unsynced write to the control file."""
        with open(self.path / "control", "r+b", buffering=0) as control:
            control.write(b"cached")
            fcntl.ioctl(control, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))

    def restore_power(self):
        self._unmount()
        run(self._mount_command(), check=True)
        expect((self.path / "control").read_bytes() == b"synced", "the power cut did not occur: an unsynced write survived in", self.path)
