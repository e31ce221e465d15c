#!/usr/bin/env bash
# backups.sh STERNPOST ETCDCTL: writes backups-1.tar.gz, the data directory and the backups of a
# Sternpost that writes backup format 1 (commit 56154e20). A user is added after revision 3.
set -euo pipefail
dir=$(mktemp -d)
url=http://127.0.0.1:23790
"$1" --data-dir "$dir/data" --listen-client-urls $url --advertise-client-urls $url --listen-peer-urls http://127.0.0.1:23800 \
  --sternpost-backup-url "$dir/backups" --sternpost-backup-archive-interval 1s 2>"$dir/log" &
trap 'kill $! 2>/dev/null || true; rm -rf "$dir"' EXIT
until grep -q 'saved a backup' "$dir/log"; do sleep 1; done
for change in 'put a 1' 'put b 2' 'user add app --no-password' 'del a'; do
  read -ra words <<<"$change"
  "$2" --endpoints $url "${words[@]}"
  sleep 3
done
kill $!
wait
tar -czf "$(dirname "$0")/backups-1.tar.gz" -C "$dir" data backups
