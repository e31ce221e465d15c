"""What a part has found, read from the files of scripts/nextest.sh, and the closing table."""

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

REPEAT_WITH = re.compile(r"repeat with: ((?:STERNPOST_[A-Z]+=\S+ ?)+)")
STATUS = re.compile(r"^ +([A-Z]+) \[[^]]*\] \([^)]*\) \S+ (\S+)$", re.MULTILINE)


@dataclass
class Failure:
    """`test` is empty if a command has failed, or the part as a whole."""

    message: str
    test: str = ""
    variables: str = ""


@dataclass
class Outcome:
    tests: int = 0
    repeats: int = 0
    skips: int = 0
    minutes: float = 0
    seeds: dict[str, list[int]] = field(default_factory=dict)
    failures: list[Failure] = field(default_factory=list)

    def add_results(self, directory: Path, log: str) -> None:
        """Adds the results of one run of nextest, which has printed `log`."""
        notes = read_notes(directory / "notes.txt")
        seeds = {test: [int(it) for it in texts] for test, texts in notes["SEED"].items()}
        self.seeds |= seeds
        self.repeats += sum(map(len, notes["REPEATED"].values()))
        self.skips += len(notes["SKIPPED"])
        report = directory / "junit.xml"
        for test, output in read_report(report) if report.exists() else read_statuses(log):
            self.tests += 1
            if output is not None:
                variables = repeating(output, seeds.get(test, []))
                self.failures.append(Failure(panic(output), test, variables))

    def cells(self) -> list[str]:
        counts = [self.tests, sum(map(len, self.seeds.values())), self.repeats, self.skips]
        return [*map(str, counts), f"{self.minutes:.1f}", "FAILED" if self.failures else "passed"]


def read_report(path: Path) -> Iterator[tuple[str, str | None]]:
    """Each test, with its output if it has failed."""
    for case in ElementTree.parse(path).iter("testcase"):
        has_failed = case.find("failure") is not None or case.find("error") is not None
        yield case.attrib["name"], "\n".join(case.itertext()) if has_failed else None


def read_statuses(log: str) -> Iterator[tuple[str, str | None]]:
    """The same for a run that was killed. A test whose last status is SLOW has hung."""
    last = {test: status for status, test in STATUS.findall(log)}
    for test, status in last.items():
        yield test, None if status in ("PASS", "LEAK") else f"Its last status was {status}."


def read_notes(path: Path) -> defaultdict[str, defaultdict[str, list[str]]]:
    """The texts of the notes, by kind and test."""
    notes: defaultdict[str, defaultdict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for kind, test, text in re.findall(r"^([A-Z]+) (\S+): (.*)$", path.read_text(), re.MULTILINE):
        notes[kind][test].append(text)
    return notes


def repeating(output: str, seeds: list[int]) -> str:
    """The variables that repeat a failure. A test that names none may have failed in any seed."""
    if named := REPEAT_WITH.findall(output):
        return " ".join(word.rstrip(",:") for word in named[-1].split())
    return f"STERNPOST_SEEDS={ranges(seeds)}" if seeds else ""


def panic(output: str) -> str:
    """The beginning of the first panic."""
    lines = output.strip().splitlines()
    first = next((nth for nth, line in enumerate(lines) if "panicked at" in line), 0)
    return "\n".join(line[:300] for line in lines[first : first + 6])


def ranges(seeds: list[int]) -> str:
    """The seeds in the notation of STERNPOST_SEEDS."""
    runs: list[list[int]] = []
    for seed in sorted(set(seeds)):
        if runs and runs[-1][1] == seed - 1:
            runs[-1][1] = seed
        else:
            runs.append([seed, seed])
    return ",".join(str(first) if first == last else f"{first}-{last}" for first, last in runs)


def table(outcomes: dict[str, Outcome | None]) -> str:
    """A row for each part, and their sum. None stands for a part that hasn't run."""
    total = Outcome()
    rows = [["part", "tests", "seeds", "repeats", "skips", "minutes", "result"]]
    for name, it in outcomes.items():
        rows.append([name, *(it.cells() if it else [""] * 5 + ["not run"])])
        if it:
            total.tests += it.tests
            total.repeats += it.repeats
            total.skips += it.skips
            total.minutes += it.minutes
            total.seeds |= {f"{name} {test}": seeds for test, seeds in it.seeds.items()}
            total.failures += it.failures
    rows.append(["all", *total.cells()])
    if None in outcomes.values() and not total.failures:
        rows[-1][-1] = "incomplete"
    lines = (f"{row[0]:<13}{''.join(f'{it:>9}' for it in row[1:-1])}  {row[-1]}" for row in rows)
    return "\n".join(lines)
