#!/usr/bin/env python3
"""Writes the generated pages in docs/reference: flags, commands, metrics and findings.

Everything comes from SERVER, a binary built from this checkout: flags and commands from its help,
metrics and findings from its hidden command `print-reference`.
"""

import argparse
import difflib
import json
import pathlib
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parent.parent
METRICS_INTRO = """
A metric with labels may be absent until its first event. The metrics in the following table
are exported only if their feature is in use.

| metrics | exported |
|---|---|
| `sternpost_mixed_*` | by a member that has started in mixed mode |
| `sternpost_prefix_quota_used_percent` | once `sternpost limit` has set a quota |
| `sternpost_tls_*` | if TLS is configured. The label `side` is `client` or `peer` |
| `sternpost_usage_*` | with `--sternpost-usage` |
| `grpc_server_handling_seconds` | with `--metrics=extensive` |
"""


def run(server: str, *words: str) -> str:
    # Without a terminal and COLUMNS, the help has a fixed width.
    done = subprocess.run(
        ["sternpost", *words],
        executable=server,
        env={},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        check=True,
    )
    return re.sub(r" +\n", "\n", done.stdout).strip()


def cell(text: str) -> str:
    """Escapes text for a table, and marks flags as code."""
    parts = text.split("`")
    for nth in range(0, len(parts), 2):
        plain = re.sub(r"([*<\[])", r"\\\1", parts[nth])
        parts[nth] = re.sub(r"(?<![\w-])--[a-z][a-z0-9-]*(=\w+)?", r"`\g<0>`", plain)
    return "`".join(parts).replace("|", r"\|")


def table(columns: str, rows: list[list[str]]) -> str:
    head = columns.split()
    lines = ["| " + " | ".join(row) + " |" for row in [head, *rows]]
    return "\n".join([lines[0], "|---" * len(head) + "|", *lines[1:]])


def block(text: str) -> str:
    return f"```text\n{text}\n```"


def flags(server: str) -> Iterator[str]:
    yield "`sternpost --help` prints the same text. The other commands have [a page](commands.md)."
    intro, *groups = re.split(r"\n\n(?=.*:\n  --\S+ ')", run(server, "--help"))
    yield block(intro)
    for group in groups:
        title, *entries = re.split(r"\n  (?=--)", group)
        rows = []
        for entry in entries:
            head, *lines = (line.strip() for line in entry.splitlines())
            name, default, kind = re.fullmatch(r"(\S+) '(.*)'(?: \((.*)\))?", head).groups()
            values = [name, kind or "true|false", default]
            code = [cell(f"`{value}`") if value else "" for value in values]
            rows.append([*code, "<br>".join(map(cell, lines))])
        yield f"## {title.rstrip(':')}"
        yield table("flag value default meaning", rows)


def helps(server: str, *command: str) -> Iterator[tuple[tuple[str, ...], str]]:
    text = run(server, "help", *command)
    yield command, text
    listed = re.search(r"^Commands:\n((?:  .*\n)+)", text, re.M)
    for name in re.findall(r"^  (\S+)", listed[1], re.M) if listed else []:
        if name != "help":
            yield from helps(server, *command, name)


def commands(server: str) -> Iterator[str]:
    yield (
        "`sternpost help COMMAND` prints the same text. Every command takes the global options. "
        "The server's [flags](flags.md) have a separate page."
    )
    shared = ""
    for command, text in helps(server):
        own = []
        for section in re.split(r"\n\n(?=\S)", text):
            if not shared and section.startswith("Options of etcdctl"):
                shared = section
            if section.split() == shared.split():
                own.append("Also takes the options of etcdctl, which are at the end of this page.")
            elif not (command and section.startswith("Global options:")):
                own.append(section)
        if command:
            yield f"{'#' * (len(command) + 1)} {' '.join(command)}"
        yield block("\n\n".join(own))
    yield "## Options of etcdctl"
    yield block(shared)


def metrics(server: str) -> Iterator[str]:
    yield "[Monitoring](../operating/monitoring.md) says where a member serves these metrics."
    yield from METRICS_INTRO.strip().split("\n\n")
    declared = json.loads(run(server, "print-reference"))
    for title, is_own in [("Sternpost's metrics", True), ("etcd's and process metrics", False)]:
        rows = [
            [f"`{name}`", kind, ", ".join(f"`{it}`" for it in labels.split()), cell(help_text)]
            for name, kind, labels, help_text in sorted(declared["metrics"])
            if name.startswith("sternpost_") == is_own
        ]
        yield f"## {title}"
        yield table("metric type labels meaning", rows)
    yield "## Labels of sternpost_admission_total"
    events = declared["admission"]
    rows = [[f"`{outcome}`", f"`{reason}`", cell(text)] for outcome, reason, text in events]
    yield table("outcome reason meaning", rows)


def findings(server: str) -> Iterator[str]:
    yield (
        "[`sternpost doctor`](../operating/monitoring.md#doctor) reports these findings. A "
        "critical finding affects clients or endangers data now, and a warning needs attention "
        "soon. The `switch-*` checks run only with `--ready-to-switch`. In the advice, `…` stands "
        "for a value that the doctor fills in."
    )
    found = {}
    for (check, severity, advice), text in json.loads(run(server, "print-reference"))["findings"]:
        condition = re.sub(r"\d{4,}", lambda number: f"{int(number[0]):,}", text)
        found.setdefault(check, []).append((severity, cell(condition), cell(advice)))
    rows = []
    for check, variants in sorted(found.items()):
        levels, conditions, texts = (dict.fromkeys(it) for it in zip(*variants, strict=True))
        severity = " or ".join(sorted(levels))
        rows.append([f"`{check}`", severity, "<br>".join(conditions), "<br>".join(texts)])
    yield table("finding severity condition advice", rows)


def page(title: str, parts: Iterator[str]) -> str:
    note = "<!-- Generated. Don't edit; build the server and run `scripts/reference.py SERVER`. -->"
    wrapped = (
        part if part.startswith(("|", "```")) else textwrap.fill(part, 100, break_on_hyphens=False)
        for part in parts
    )
    return "\n\n".join([f"# {title}", note, *wrapped]) + "\n"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", metavar="SERVER", help="such as target/debug/sternpost")
    parser.add_argument("--check", action="store_true", help="write nothing; fail if pages differ")
    options = parser.parse_args()
    is_stale = False
    for title, parts in [
        ("Server flags", flags),
        ("Commands", commands),
        ("Metrics", metrics),
        ("Findings of the doctor", findings),
    ]:
        path = ROOT / f"docs/reference/{parts.__name__}.md"
        text = page(title, parts(options.server))
        if not options.check:
            path.write_text(text, "utf-8")
        elif (old := path.read_text("utf-8")) != text:
            is_stale = True
            diff = difflib.unified_diff(old.splitlines(True), text.splitlines(True), n=0)
            print(f"{path.name} is stale: run scripts/reference.py {options.server}")
            sys.stdout.writelines(diff)
    return int(is_stale)


if __name__ == "__main__":
    sys.exit(main())
