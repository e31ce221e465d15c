"""Runs one part, and remembers the parts that have passed."""

import hashlib
import json
import os
import random
import re
import shlex
import shutil
import subprocess
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path

import sandbox
from outcome import Failure, Outcome, ranges
from parts import Part, Step

PART_MINUTES_MAX = 30
RESULTS = Path("target/nextest/long")
# Variables that change what the tests do.
SELECTING = [
    f"STERNPOST_{it}"
    for it in "SEEDS FAULTS ENVIRONMENT MUTANT NO_SKIPS PREVIOUS_BIN REFERENCE_BIN".split()
]
SOURCES = (
    "git rev-parse HEAD && git diff --binary HEAD"
    " && git ls-files -z --others --exclude-standard | xargs -0 -r sha256sum"
)


@dataclass(frozen=True)
class Settings:
    binary: Path
    scale: int
    tests: list[str]


class Runner:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.selection = [f"{it}={os.environ[it]}" for it in SELECTING if it in os.environ]
        self.property_seed = os.environ.get("PROPTEST_RNG_SEED", str(random.randrange(1 << 20)))
        target = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
        self.directory = target / "conformance" / self.identity()
        self.directory.mkdir(parents=True, exist_ok=True)

    def identity(self) -> str:
        """A digest of the sources, the binary, and all settings that change what is tested."""
        digest = hashlib.sha256(subprocess.check_output(SOURCES, shell=True))
        digest.update(self.settings.binary.read_bytes())
        digest.update(repr([self.settings.scale, self.settings.tests, self.selection]).encode())
        return digest.hexdigest()[:16]

    def passed(self, part: Part) -> Outcome | None:
        record = self.directory / f"{part.name}.json"
        return Outcome(**json.loads(record.read_text())) if record.exists() else None

    def run(self, part: Part) -> Outcome:
        record, log = (self.directory / f"{part.name}.{it}" for it in ["json", "log"])
        record.unlink(missing_ok=True)
        log.write_text("")
        # Short, because it holds sockets. Some tests run as other users.
        files = Path(tempfile.mkdtemp(prefix="part-", dir=os.environ.get("TMPDIR", "/var/tmp")))
        files.chmod(0o1777)
        try:
            outcome = self.run_steps(part, log, files)
        except KeyboardInterrupt:
            with sandbox.uninterrupted():
                shutil.rmtree(files)
            raise
        for test, seeds in outcome.seeds.items():
            print(f"  {test}: seeds {ranges(seeds)}")
        for failure in outcome.failures:
            print(f"\nFAILED {failure.test or part.name}\n{failure.message}")
            print(f"repeat with: {self.repeating(part, failure)}")
        if outcome.failures:
            print(f"\nThe whole output is in {log}, and the tests' files are in {files}.\n")
        else:
            shutil.rmtree(files)
            record.with_suffix(".new").write_text(json.dumps(asdict(outcome)))
            record.with_suffix(".new").rename(record)
        return outcome

    def run_steps(self, part: Part, log: Path, files: Path) -> Outcome:
        outcome, begun = Outcome(), time.monotonic()
        limit = PART_MINUTES_MAX * self.settings.scale

        def show_progress() -> None:
            counts = re.findall(rb"\] \( *(\d+/\d+)\) ", log.read_bytes())
            done = f", {counts[-1].decode()} tests" if counts else ""
            print(f"  {part.name}: {(time.monotonic() - begun) / 60:.1f} minutes{done}")

        for step in part.steps:
            if step.command and self.settings.tests:
                continue
            shutil.rmtree(RESULTS, ignore_errors=True)
            variables = self.variables(step) | {"TMPDIR": str(files)}
            deadline, offset = begun + 60 * limit, log.stat().st_size
            is_ok = sandbox.run(self.command(step), variables, log, deadline, show_progress)
            count(outcome, step, log.read_bytes()[offset:].decode(errors="replace"), is_ok=is_ok)
            if time.monotonic() >= deadline:
                outcome.failures.append(Failure(f"The part took more than {limit} minutes."))
                break
        outcome.minutes = (time.monotonic() - begun) / 60
        return outcome

    def command(self, step: Step) -> list[str]:
        if step.command:
            return ["bash", "-c", step.command]
        executable = ["--test", step.executable] if step.executable else []
        # Without names, a filter that matches no test is a mistake.
        names = ["--no-tests=pass", *self.settings.tests] if self.settings.tests else []
        return ["scripts/nextest.sh", "--run-ignored=all", "-E", step.tests, *executable, *names]

    def variables(self, step: Step) -> dict[str, str]:
        variables = {"STERNPOST_NO_SKIPS": "1", **os.environ, **step.variables}
        variables["PROPTEST_RNG_SEED"] = self.property_seed
        variables.pop("STERNPOST_BIN", None)
        if not step.development:
            variables["STERNPOST_BIN"] = str(self.settings.binary)
        if step.threads:
            variables["NEXTEST_TEST_THREADS"] = str(step.threads)
        if step.tests:
            variables["STERNPOST_SIZE"] = "full"
            variables["STERNPOST_SECONDS"] = str(step.seconds * self.settings.scale)
            variables["NEXTEST_PROFILE"] = RESULTS.name
        return variables

    def repeating(self, part: Part, failure: Failure) -> str:
        words = [*self.selection, *failure.variables.split()]
        words += [f"PROPTEST_RNG_SEED={self.property_seed}", "make", "conformance"]
        words += [f"BINARY={shlex.quote(str(self.settings.binary))}", f"PARTS={part.name}"]
        words += [f"SCALE={self.settings.scale}"] if self.settings.scale > 1 else []
        words += [f"TESTS={failure.test}"] if failure.test else []
        return " ".join(words)


def count(outcome: Outcome, step: Step, log: str, *, is_ok: bool) -> None:
    """Adds a step to the outcome. A command counts as one test."""
    known = len(outcome.failures)
    if step.command:
        outcome.tests += 1
    elif RESULTS.exists():
        outcome.add_results(RESULTS, log)
    if not is_ok and len(outcome.failures) == known:
        outcome.failures.append(Failure("\n".join(log.splitlines()[-20:])))
