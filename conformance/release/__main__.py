"""Says whether a commit can be released. `make conformance` calls this program.

It runs the parts of parts.toml in turn, except those that have passed with these sources and this
binary. Parts that are named always run.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import parts
import sandbox
from outcome import Outcome, table
from runner import Runner, Settings


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="make conformance", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="PART")
    parser.add_argument("--binary", type=Path, help="the server to test")
    parser.add_argument("--scale", type=int, default=1, help="multiplies all time budgets")
    parser.add_argument("--tests", default="", help="runs only tests with one of these words")
    parser.add_argument("--parts", type=Path, default=Path(__file__).with_name("parts.toml"))
    parser.add_argument("--list", action="store_true", help="prints the parts' names as JSON")
    return parser.parse_args()


def select(known: list[parts.Part], names: list[str]) -> list[parts.Part]:
    if unknown := set(names) - {it.name for it in known}:
        listed = "".join(f"\n  {it.name:<13} {it.about}" for it in known)
        sys.exit(f"There is no part {', '.join(sorted(unknown))}. The parts are:{listed}")
    return [it for it in known if it.name in names or not names]


def prepare(pending: list[parts.Part]) -> None:
    for command in dict.fromkeys(it for part in pending for it in part.needs):
        print(f"preparing: {command}")
        if subprocess.run(["bash", "-c", command], check=False).returncode != 0:
            sys.exit(f"`{command}` has failed, so no part has run.")
    # Otherwise the servers' first writes wait for the files of the builds.
    os.sync()


def main() -> int:
    options = arguments()
    selected = select(parts.read(options.parts), options.names)
    if options.list:
        print(json.dumps([it.name for it in selected]))
        return 0
    if os.geteuid() != 0:
        sys.exit("The tests mount volumes and cut networks: run make conformance as root.")
    if not (options.binary and options.binary.is_file()):
        sys.exit(f"There is no binary at {options.binary}: name one in BINARY.")
    runner = Runner(Settings(options.binary.resolve(), options.scale, options.tests.split()))
    outcomes: dict[str, Outcome | None] = {
        it.name: None if options.names else runner.passed(it) for it in selected
    }
    pending = [it for it in selected if outcomes[it.name] is None]
    for number in sandbox.SIGNALS:
        signal.signal(number, signal.default_int_handler)
    try:
        prepare(pending)
        for nth, part in enumerate(pending, len(selected) - len(pending) + 1):
            print(f"part {nth} of {len(selected)}, {part.name}: {part.about}")
            outcomes[part.name] = runner.run(part)
    except KeyboardInterrupt:
        print("\nInterrupted. The same command continues with this part.")
    print(f"\n{table(outcomes)}")
    ended = [it for it in outcomes.values() if it and not it.failures]
    if len(ended) == len(outcomes) and not any(it.tests for it in ended):
        sys.exit("No test has run.")
    return 0 if len(ended) == len(outcomes) else 1


sys.exit(main())
