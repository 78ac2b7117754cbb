"""Reads Debian's package index with its long descriptions from this machine's APT sources."""
import glob
import os
import subprocess

from compare import folder


def paragraphs(path):
    text = subprocess.run(["/usr/lib/apt/apt-helper", "cat-file", path], check=True, stdout=subprocess.PIPE).stdout
    for paragraph in text.decode().strip().split("\n\n"):
        yield dict(line.split(":", 1) for line in paragraph.replace("\n ", "\0").split("\n"))


def read_packages():
    """Returns tuples of name, section, size, summary and description."""
    lists = folder()
    os.makedirs(f"{lists}/partial")
    subprocess.run(["apt-get", "update", "-qq", "-o", f"Dir::State::Lists={lists}", "-o", "Acquire::Languages=en",
                    "-o", "Dir::Cache::pkgcache=", "-o", "Dir::Cache::srcpkgcache="], stderr=subprocess.DEVNULL, check=False)
    index, translation = (max(glob.glob(f"{lists}/*_main_{name}*"), key=os.path.getsize, default=None)
                          for name in ("binary-*_Packages", "i18n_Translation-en"))
    if not index or not translation:
        raise SystemExit("apt-get update has not fetched Packages and Translation-en; check the APT sources")
    texts = {p["Description-md5"]: p["Description-en"].strip() for p in paragraphs(translation)}
    packages = {}
    for p in paragraphs(index):
        summary, _, rest = texts.get(p.get("Description-md5"), p["Description"]).partition("\0")
        packages[p["Package"]] = (p["Package"].strip(), p["Section"].strip(), int(p.get("Installed-Size", 0)), summary,
                                  rest.replace("\0", " "))
    return list(packages.values())
