#!/usr/bin/env python3
"""notices.py TARGET: prints the licences of the third-party code in the server for that target."""

import json
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

Package = dict[str, Any]

ROOT = Path(__file__).resolve().parent.parent
PREFIXES = ("licen", "copying", "copyright", "notice", "unlicense")
# The licences of C and C++ libraries inside crates. RocksDB and Zstandard offer the GPL as an
# alternative, which Sternpost doesn't choose.
BUNDLED = {
    "aws-lc-sys": ["aws-lc/LICENSE", "aws-lc/third_party/fiat/LICENSE"],
    "librocksdb-sys": ["rocksdb/LICENSE.Apache", "rocksdb/LICENSE.leveldb"],
    "lz4-sys": ["liblz4/lib/LICENSE"],
    "tikv-jemalloc-sys": ["jemalloc/COPYING"],
    "zstd-sys": ["zstd/LICENSE"],
}
# For crates that name a licence but don't contain its text.
STANDARD = {"Apache-2.0": ROOT / "LICENSE", "MIT": ROOT / "deploy/licenses/MIT.txt"}
CONSOLE = ROOT / "crates/inspect/console/vendor/LICENSES.txt"
HEADING = """Sternpost contains Rust's standard library (MIT OR Apache-2.0) and the crates below.
The unmodified source code of each crate is at https://crates.io/crates/NAME/VERSION.
It also contains parts of GCC's libstdc++ (GPL-3.0-or-later WITH GCC-exception-3.1).
"""


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=ROOT, encoding="utf-8")


def linked_packages(target: str) -> list[Package]:
    """Asks `cargo tree`, because `cargo metadata` also counts the features of the tests."""
    selection = ["--package=sternpost-server", "--edges=normal,no-proc-macro", f"--target={target}"]
    tree = cargo("tree", "--prefix=none", *selection)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={target}"))
    return [
        package
        for package in metadata["packages"]
        if package["source"] and (package["name"], "v" + package["version"]) in linked
    ]


def licence_files(package: Package) -> list[Path]:
    name, directory = package["name"], Path(package["manifest_path"]).parent
    entries = [path for path in directory.iterdir() if path.name.lower().startswith(PREFIXES)]
    own = sorted(file for path in entries for file in (path.iterdir() if path.is_dir() else [path]))
    standard = [path for licence, path in STANDARD.items() if licence in (package["license"] or "")]
    if not own and not standard:
        sys.exit(f"{name} has no licence text: add one to STANDARD in scripts/notices.py")
    if package["links"] and name.endswith("-sys") and name not in BUNDLED:
        sys.exit(f"{name} links a library: add its licence to BUNDLED in scripts/notices.py")
    return (own or standard[:1]) + [directory / path for path in BUNDLED.get(name, [])]


def main(target: str) -> None:
    users: dict[str, set[str]] = defaultdict(set)
    lines = [HEADING]
    for package in linked_packages(target):
        name = f"{package['name']} {package['version']}"
        lines.append(f"{name}: {package['license']}")
        lines.extend(f"    by {author}" for author in package["authors"])
        for file in licence_files(package):
            users[file.read_text(encoding="utf-8", errors="replace").strip("\n")].add(name)
    users[CONSOLE.read_text(encoding="utf-8").strip("\n")].add("JavaScript of the web console")
    for text, names in users.items():
        lines.extend(["", "=" * 80, *sorted(names), "-" * 80, text])
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
