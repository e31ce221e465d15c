"""Runs a command so that no process, mount or cgroup outlives it, however it ends."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

PROGRESS_SECS = 30
CGROUPS = Path("/sys/fs/cgroup")
SIGNALS = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
# The kernel ends all processes and mounts of these namespaces with their first process. That is
# the outer shell, which also reaps orphans.
NAMESPACES = [
    *["setpriv", "--pdeathsig", "KILL"],
    *["unshare", "--pid", "--mount", "--mount-proc", "--kill-child"],
    *["sh", "-c", '"$@"; exit $?', "sh"],
]


def run(
    command: list[str],
    variables: Mapping[str, str],
    log: Path,
    deadline: float,
    show_progress: Callable[[], None],
) -> bool:
    """Appends the output to `log`, and returns whether the command has succeeded in time."""
    with log.open("ab") as output:
        process = subprocess.Popen(
            NAMESPACES + command,
            env=variables,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        while (left := deadline - time.monotonic()) > 0:
            with suppress(subprocess.TimeoutExpired):
                return process.wait(min(left, PROGRESS_SECS)) == 0
            show_progress()
        return False
    finally:
        with uninterrupted():
            end(process)
            remove_cgroups(Path(variables["TMPDIR"]))
            reset_loop_devices()


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Defers Ctrl-C, so that a second one can't stop the cleaning."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def end(process: "subprocess.Popen[bytes]") -> None:
    """Kills the child of unshare, which then exits only after all other processes have."""
    while process.poll() is None:
        subprocess.run(["pkill", "-KILL", "--parent", str(process.pid)], check=False)
        with suppress(subprocess.TimeoutExpired):
            process.wait(1)


def remove_cgroups(files: Path) -> None:
    """The harness names its groups after the directory for temporary files."""
    # Unlike glob, this tolerates other programs' groups that vanish meanwhile.
    for group, _, _ in os.walk(CGROUPS, topdown=False):
        if Path(group).name.startswith(f"sternpost-{files.name}-"):
            os.rmdir(group)


def reset_loop_devices() -> None:
    """The kernel keeps the limits of a detached device for its next user."""
    for device in Path("/sys/block").glob("loop*"):
        if not (device / "loop").exists():
            number = (device / "dev").read_text().strip()
            limits = {it: f"{number} 0" for it in CGROUPS.glob("blkio/*.throttle.write_*_device")}
            for file, none in {**limits, device / "queue/max_sectors_kb": "0"}.items():
                # Older kernels refuse the size 0, and reset the size themselves.
                with suppress(OSError):
                    file.write_text(none)
