#!/usr/bin/env python3
"""Writes the generated pages in docs/reference: flags, commands, metrics and findings.

Flags and commands come from the help of SERVER, a binary built from this checkout. Metrics and
findings come from the sources, because a running member shows only those that have occurred.
"""

import argparse
import difflib
import math
import pathlib
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parent.parent
STRING = r'"((?:[^"\\]|\\.)*)"'
METRIC = r"(?:etcd|grpc_server|os|process|promhttp|sternpost)_\w+"

# The type and the implied labels of each method in a `families!` table.
METHODS = {
    "bulk_histogram": ("histogram", ""),
    "requests": ("histogram", "type success"),
    "outcomes": ("histogram", "success"),
    "clients": ("counter", "type client_api_version"),
}
# The type and labels of metrics outside such tables. The first matching pattern counts.
GRPC = "grpc_type grpc_service grpc_method"
SHAPES = {
    "etcd_server_apply_duration_seconds": ("histogram", "version op success"),
    "etcd_.*_duration_.*": ("histogram", ""),
    "grpc_server_handled_total": ("counter", f"{GRPC} grpc_code"),
    "grpc_server_handling_seconds": ("histogram", GRPC),
    "grpc_server_.*_total": ("counter", GRPC),
    "promhttp_.*_total": ("counter", "code"),
    "process_.*_total": ("counter", ""),
    "(os|process|promhttp)_.*": ("gauge", ""),
    "sternpost_admission_total": ("counter", "outcome reason"),
    "sternpost_membership_steps_total": ("counter", "step"),
    "sternpost_membership_(waiting|conflicts)": ("gauge", ""),
    "sternpost_mixed_member_info": ("gauge", "member kind"),
    "sternpost_mixed_(mode|.*_seconds)": ("gauge", ""),
    "sternpost_tls_.*_seconds": ("gauge", "side"),
    "sternpost_usage_prefix_.*": ("gauge", "prefix"),
    "sternpost_usage_client_.*": ("gauge", "client"),
}
# The prometheus crate defines these metrics.
PROCESS = {
    "process_cpu_seconds_total": "User and system CPU time in seconds.",
    "process_max_fds": "The limit of open file descriptors.",
    "process_open_fds": "Open file descriptors.",
    "process_resident_memory_bytes": "Resident memory in bytes.",
    "process_start_time_seconds": "When the process started, in seconds since 1970.",
    "process_threads": "Threads of the process.",
    "process_virtual_memory_bytes": "Virtual memory in bytes.",
}
METRICS_INTRO = """
A metric with labels may be absent until its first event. The following ones also need a feature.

| metrics | exported |
|---|---|
| `sternpost_mixed_*` | by a member that has started in mixed mode |
| `sternpost_prefix_quota_used_percent` | once `sternpost limit` has set a quota |
| `sternpost_tls_*` | with certificates; `side` is `client` or `peer` |
| `sternpost_usage_*` | with `--sternpost-usage` or `--sternpost-console` |
| `grpc_server_handling_seconds` | with `--metrics=extensive` |
"""

# When each finding appears. {NAME} is a constant in the finding's source file.
CONDITIONS = {
    "alarm-corrupt": "The CORRUPT alarm is active.",
    "alarm-nospace": "The NOSPACE alarm is active.",
    "archive-behind": "Changes have not been archived for three archive intervals.",
    "backup-location": "The backup directory is relative, has an unexpanded variable, or is on "
    "the file system of the data or of `/`.",
    "backups-fail": "The backup store returns errors.",
    "certificate-expired": "A certificate or a CA has expired.",
    "certificate-expires": "A member's certificate, a CA above it, or the last valid CA in its CA "
    "file has less than {CERTIFICATE_DAYS_MIN} days left.",
    "clock-skew": "Two members' clocks differ by more than {SKEW_MILLIS_MAX} ms.",
    "damaged-data": "The scrub or `doctor --data-dir` has found corrupt data.",
    "descriptors": "More than {DESCRIPTORS_SHARE_MAX:.0%} of the descriptor limit is used.",
    "different-clusters": "The endpoints have different cluster IDs.",
    "different-quotas": "The members have different quotas.",
    "disk-space": "The volume of the store or the log has less than {FREE_BYTES_MIN:MiB} free.",
    "disk-stalled": "The member can't write, because a disk is full or hangs.",
    "downgrade": "A downgrade is enabled and unfinished.",
    "endless-leases": "A lease has a TTL above a year.",
    "endpoint-unreachable": "An endpoint doesn't answer the doctor.",
    "even-members": "The number of voters is even.",
    "failing-client": "Half of a client's requests, and at least {CLIENT_ERRORS_MIN}, have failed "
    "in the last one to two minutes. Needs `--sternpost-usage`.",
    "heavy-lister": "A client reads {LISTER_BYTES:MiB} a second or more under one prefix, in at "
    "least {LISTER_CALLS} calls.",
    "hot-key": "One key gets half of a member's calls, and at least {HOT_KEY_RATE} a second.",
    "large-keys": "A key and its value take more than {KEY_BYTES_MAX:MiB}.",
    "leader-changes": "The last hour had more than {ELECTIONS_PER_HOUR_MAX} elections, one of them "
    "in the last ten minutes.",
    "leaking-leases": "{IDLE_LEASES_MAX} leases with a TTL of an hour or more have no keys.",
    "member-lags": "A member is more than {LAG_MAX} entries behind.",
    "member-not-checked": "A running member was checked only in part, or its advertised URLs don't "
    "lead to it.",
    "member-not-started": "A member was added, but has never run.",
    "member-unreachable": "A member doesn't answer its peers. For a learner, this is a warning.",
    "mixed-mode": "The cluster may have etcd members. The finding names each member's server.",
    "no-compaction": "The store holds more than {OLD_REVISIONS_MAX} old revisions, without "
    "auto-compaction and without a compaction in the last day.",
    "no-fsync": "The member runs with `--unsafe-no-fsync`.",
    "no-leader": "The member knows no leader.",
    "older-copy": "A stopped member has a stale copy of its data.",
    "prefix-quota": "A prefix uses {QUOTA_PERCENT_MAX}% of its quota. This is critical once the "
    "quota refuses writes.",
    "quota-near": "The store uses {QUOTA_PERCENT_MAX}% of its quota.",
    "quota-trend": "The store uses {TREND_FROM_PERCENT}% of its quota, and will be full within a "
    "week if it keeps growing as in both the last hour and the last ten minutes.",
    "slow-disk": "The latest syncs of the log take more than {SYNC_MICROS_MAX:ms} on average.",
    "slow-network": "A round trip to a member takes longer than the heartbeat interval.",
    "slow-watchers": "Watchers don't keep up with their events.",
    "small-volume": "The volume of the store is smaller than twice the quota plus "
    "{WORKING_BYTES:MiB}.",
    "switch-flags": "Sternpost refuses a flag on etcd's command line. Ignored flags are notes.",
    "switch-hashes": "The voters' HashKV differs, or could not be compared.",
    "switch-patch-release": "A member's etcd is older than the tested patch releases.",
    "switch-permissions": "Authentication is on, and etcd is older than 3.5.33, 3.6.14 or 3.7.1.",
    "switch-tokens": "Authentication is on, and etcd is older than 3.4.42, 3.5.28 or 3.6.9.",
    "switch-v2-keys": "The v2 API is enabled and has keys.",
    "switch-version": "A member runs an etcd outside 3.4 to 3.7.",
    "two-clusters": "Processes at the `--sternpost-join` addresses have another cluster's data.",
    "version-mismatch": "The members run different versions.",
}
# Stands for advice that the doctor composes from several parts.
MAKE_SPACE = "Compact old revisions, delete keys, or raise --quota-backend-bytes."
COMPOSED_ADVICE = {
    "alarm-nospace": f"{MAKE_SPACE} Once all members have room, run `etcdctl alarm disarm`.",
    "quota-near": MAKE_SPACE,
    "quota-trend": MAKE_SPACE,
}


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


def sources(*directories: str) -> Iterator[str]:
    """The text of each Rust file, without its unit tests."""
    for directory in directories:
        for path in sorted(ROOT.glob(f"{directory}/**/*.rs")):
            if path.name != "tests.rs":
                yield re.split(r"#\[cfg\(test\)\]\nmod \w+ \{", path.read_text("utf-8"))[0]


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


def declared_metrics() -> dict[str, tuple[str, str, str]]:
    """The type, labels and help of each metric."""
    tabled, others, named = {}, dict(PROCESS), set()
    for text in sources("crates/*/src", "server/src"):
        if not re.search(r"^use prometheus::|^families! |\bBuilder<'_>", text, re.M):
            continue
        named.update(re.findall(rf'"({METRIC})"', text))
        row = rf'/// (.*)\n\s*\w+: (\w+)\("({METRIC})"(?:, &\[(.*?)\])?'
        for help_text, method, name, labels in re.findall(row, text):
            listed = " ".join(re.findall(r"\w+", labels))
            tabled[name] = (*METHODS.get(method, (method.rstrip("s"), listed)), help_text)
        # A variable that holds a name or a help text is replaced by its value.
        for variable, value in re.findall(rf"let (\w+) = {STRING};", text):
            text = re.sub(rf"(?<=[( ]){variable}(?=[,)])", f'"{value}"', text)
        others.update(re.findall(rf'"({METRIC})",\s*"([A-Z0-9][^"]*\.)"', text))
        for variable, label in re.findall(r'(\w+)\.map\(gauge\("(\w+)"\)\)', text):
            pairs = re.search(rf"let {variable} = \[(.*?)\];", text, re.S)[1]
            for name, help_text in re.findall(rf"{STRING},\s*{STRING}", pairs):
                others[f"sternpost_usage_{label}_{name}"] = help_text
    for name in others.keys() - tabled.keys():
        if shape := next((it for key, it in SHAPES.items() if re.fullmatch(key, name)), None):
            tabled[name] = (*shape, others[name])
    if unknown := (named | others.keys()) - tabled.keys():
        sys.exit(f"{__file__}: no help text, or no entry in SHAPES, for {sorted(unknown)}")
    return tabled


def metrics(_server: str) -> Iterator[str]:
    yield "[Monitoring](../operating/monitoring.md) says where a member serves these metrics."
    yield from METRICS_INTRO.strip().split("\n\n")
    declared = sorted(declared_metrics().items())
    for title, is_own in [("Sternpost's metrics", True), ("etcd's and process metrics", False)]:
        rows = [
            [f"`{name}`", kind, ", ".join(f"`{it}`" for it in labels.split()), cell(help_text)]
            for name, (kind, labels, help_text) in declared
            if name.startswith("sternpost_") == is_own
        ]
        yield f"## {title}"
        yield table("metric type labels meaning", rows)
    event = rf"/// (.*)\n\s*\w+ = {STRING}, {STRING};"
    events = re.findall(event, "".join(sources("crates/metrics/src")))
    yield "## Labels of sternpost_admission_total"
    rows = [[f"`{outcome}`", f"`{reason}`", cell(text)] for text, outcome, reason in events]
    yield table("outcome reason meaning", rows)


def arguments(text: str, start: int) -> list[str]:
    """Splits the arguments of a Rust call, which begin at `start`."""
    found, depth = [""], 0
    for match in re.compile(rf"{STRING}|.", re.S).finditer(text, start):
        token = match[0]
        depth += (token in "([{") - (token in ")]}")
        if depth < 0:
            break
        if token == "," and depth == 0:
            found.append("")
        else:
            found[-1] += token
    return [it.strip() for it in found]


def advice(expression: str, before: str) -> str:
    """The text of an argument: a literal, a variable in `before`, or a constant of the CLI."""
    if '"' not in expression:
        name = re.findall(r"\w+", expression)[-1]
        scope = "".join(sources("crates/cli/src")) if name.isupper() else before
        expression = re.split(rf"(?:let|const) {name}\b", scope)[-1]
    text = re.sub(r"\\\n\s*", "", re.search(STRING, expression, re.S)[1])
    return re.sub(r"\{[^}]*\}", "…", text.replace('\\"', '"')).rstrip(".") + "."


class Number(float):
    """A constant. The formats MiB and ms convert from bytes and from microseconds."""

    def __format__(self, form: str) -> str:
        if unit := {"MiB": 1 << 20, "ms": 1000}.get(form):
            return f"{self / unit:g} {form}"
        return super().__format__(form or ",.0f")


def constants(text: str) -> dict[str, Number]:
    """The constants of a Rust file that are a number, or a number shifted to the left."""
    found = re.findall(r"const (\w+): \w+ = ([\d_.]+)(?: << (\d+))?;", text)
    return {name: Number(math.ldexp(float(base), int(by or 0))) for name, base, by in found}


def findings(_server: str) -> Iterator[str]:
    yield (
        "[`sternpost doctor`](../operating/inspecting.md#doctor) reports these findings. A "
        "critical one affects clients or endangers data now, and a warning needs attention soon. "
        "The `switch-*` checks run only with `--ready-to-switch`. In the advice, `…` stands for "
        "a value that the doctor fills in."
    )
    found = {}
    for text in sources("crates/inspect/src/doctor", "crates/cli/src/doctor"):
        # A variable named `finding` holds either of the two functions.
        for call in re.finditer(r'\b(warning|critical|finding)\((?=\s*"([a-z0-9-]+)")', text):
            function, check = call.groups()
            if check not in CONDITIONS:
                sys.exit(f"{__file__}: add the finding {check} to CONDITIONS")
            condition = CONDITIONS[check].format_map(constants(text))
            severities, _, texts = found.setdefault(check, (set(), condition, []))
            severities.update(["critical", "warning"] if function == "finding" else [function])
            last = arguments(text, call.end())[3]
            texts.append(COMPOSED_ADVICE.get(check) or advice(last, text[: call.start()]))
    if gone := CONDITIONS.keys() - found.keys():
        sys.exit(f"{__file__}: the sources lack the findings {sorted(gone)}")
    rows = [
        [f"`{check}`", " or ".join(sorted(levels)), cell(condition), "<br>".join(map(cell, texts))]
        for check, (levels, condition, texts) in sorted(found.items())
    ]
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
