"""Reads parts.toml, whose comment explains the fields."""

import tomllib
from dataclasses import dataclass, field, replace
from pathlib import Path


@dataclass(frozen=True)
class Step:
    tests: str = ""
    command: str = ""
    seconds: int = 30
    threads: int | None = None
    development: bool = False
    executable: str = ""
    variables: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Part:
    name: str
    about: str
    needs: list[str]
    steps: list[Step]


def read(path: Path) -> list[Part]:
    """Returns the parts. The filter of each step leaves out the tests of earlier steps."""
    earlier: list[str] = []

    def narrow(step: Step) -> Step:
        if step.command or step.variables or step.executable:
            return step
        tests = " - ".join(f"({it})" for it in [step.tests, *earlier])
        earlier.append(step.tests)
        return replace(step, tests=tests)

    return [
        Part(name, it["about"], it.get("needs", []), [narrow(Step(**step)) for step in it["steps"]])
        for name, it in tomllib.loads(path.read_text()).items()
    ]
