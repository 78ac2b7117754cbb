"""Runs each test of a tool in an empty Git repository."""
import contextlib
import io
import os
import pathlib
import subprocess
import tempfile
import textwrap
import traceback

ROOT = pathlib.Path(__file__).resolve().parents[2]


def run(*command, **options):
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options)


def write(files):
    for name, text in files.items():
        os.makedirs(os.path.dirname(name) or ".", exist_ok=True)
        pathlib.Path(name).write_text(text)


def commit(files):
    write(files)
    run("git", "add", "--all")
    assert run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--no-gpg-sign", "-m", "test").returncode == 0
    return run("git", "rev-parse", "HEAD").stdout[:12]


def main(names, prepare=lambda: None):
    """Runs the functions in `names` that begin with "test_", each after `prepare`."""
    failed = 0
    for name in [name for name in os.environ if name.startswith(("GIT_", "MAKE"))]:
        del os.environ[name]
    for name in [name for name in names if name.startswith("test_")]:
        with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
            run("git", "init")
            try:
                with contextlib.redirect_stdout(io.StringIO()):  # its lines would count as cases
                    prepare()
                    names[name]()
                print("ok", name)
            except Exception:
                failed += 1
                print(f"not ok {name}\n" + textwrap.indent(traceback.format_exc(), "    "))
    return 1 if failed else 0
