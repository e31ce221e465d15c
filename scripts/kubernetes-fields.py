#!/usr/bin/env python3
"""Writes crates/inspect/console/kubernetes.txt from the Kubernetes version that the tests use."""

import pathlib
import re
import subprocess

ROOT = pathlib.Path(__file__).resolve().parent.parent
GROUPS = "apps autoscaling batch coordination core discovery networking policy rbac storage".split()
FIELD = re.compile(r"^  (optional |repeated |map<string, )([\w.]+)>? (\w+) = (\d+);", re.M)


def module(name):
    command = ["go", "list", "-m", "-f", "{{.Dir}}", name]
    return pathlib.Path(subprocess.check_output(command, cwd=ROOT / "conformance/reference/kubernetes", text=True).strip())


def short(name):
    """.k8s.io.api.core.v1.Pod becomes core.v1.Pod."""
    return ".".join(name.split(".")[-3:])


api = module("k8s.io/api")
files = [file for group in GROUPS for file in sorted(api.glob(f"{group}/v[12]/generated.proto"))]
files.append(module("k8s.io/apimachinery") / "pkg/apis/meta/v1/generated.proto")
lines = [
    "# Field names of the Kubernetes API (The Kubernetes Authors, Apache-2.0). Written by scripts/kubernetes-fields.py.",
    "# MESSAGE NUMBER:NAME:TYPE[:list|:map]...",
]
for file in files:
    text = file.read_text()
    package = re.search(r"^package (.*);", text, re.M)[1]
    for message, body in re.findall(r"^message (\w+) \{(.*?)^\}", text, re.M | re.S):
        fields = [
            f"{number}:{name}:{short(kind)}" + {"o": "", "r": ":list", "m": ":map"}[label[0]]
            for label, kind, name, number in FIELD.findall(body)
        ]
        lines.append(" ".join([short(f"{package}.{message}"), *fields]))
(ROOT / "crates/inspect/console/kubernetes.txt").write_text("\n".join(lines) + "\n")
