apiVersion: v2
name: sternpost
description: An etcd v3 server whose members form, scale and repair their cluster automatically
type: application
version: 0.3.0-dev
appVersion: 3.7.5-sternpost.0.3.0.dev
kubeVersion: ">=1.23.0-0"
keywords: [etcd, key-value, raft]
