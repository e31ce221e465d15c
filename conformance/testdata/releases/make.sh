#!/usr/bin/env bash
# make.sh COMMIT STERNPOST ETCDCTL: runs the binary of a release, and keeps what it has written.
#
# COMMIT.tar.gz gets the data directory, and a snapshot and a backup location if the release has
# those features. COMMIT.txt gets the content, as the release itself returned it.
set -euo pipefail
commit=$1 sternpost=$2 etcdctl=$3
here=$(dirname "$0") dir=$(mktemp -d) url=http://127.0.0.1:23791
trap 'kill $! 2>/dev/null || true; rm -rf "$dir"' EXIT
ctl() { "$etcdctl" --endpoints $url --dial-timeout 60s --command-timeout 60s "$@"; }

await() {
    for _ in $(seq 120); do
        "$@" >/dev/null 2>&1 && return
        sleep 1
    done
    echo "timed out: $*" >&2 && tail "$dir/log" >&2 && exit 1
}

start() {
    "$sternpost" --data-dir "$dir/kept/data" --listen-client-urls $url --advertise-client-urls $url \
        --listen-peer-urls http://127.0.0.1:23801 --bcrypt-cost 4 "${backups[@]}" 2>>"$dir/log" &
    await ctl get none
}

is_archived() { curl -s $url/metrics | grep -x "sternpost_backup_archived_revision $1"; }

case $commit in
0385b55 | 0d3ba78) backups=() ;;
*) backups=(--sternpost-backup-url "$dir/kept/backups" --sternpost-backup-archive-interval 1s) ;;
esac

# These changes reach the store's tables, because the server stops cleanly.
start
ctl put small/changed 1
ctl put small/changed 2
ctl put small/deleted 1
seq 20000 | ctl put large
ctl put small/leased 1 --lease "$(ctl lease grant 1000000000 | cut -d' ' -f2)"
ctl compact 3 --physical
kill $! && wait
# Begin the backups after the compaction, which an archive of format 1 does not record.
rm -rf "$dir/kept/backups" "$dir/log"

# These are only in the raft log and the archive, because the server is killed.
start
[ ${#backups[@]} = 0 ] || await grep 'saved a backup' "$dir/log"
ctl del small/deleted
printf '\nput small/changed 3\nput small/added 1\n\n\n' | ctl txn
ctl lease grant 2000000000
if [ "$commit" != 0385b55 ]; then
    ctl role add reader
    ctl role grant-permission reader read small/ --prefix
    ctl user add app:other
    ctl user grant-role app reader
    ctl user add root:secret
    ctl auth enable
fi
printf '\0\377' | ctl --user root:secret put small/binary
[ "$commit" = 0385b55 ] || ctl --user root:secret snapshot save "$dir/kept/snapshot.db"
[ ${#backups[@]} = 0 ] || await is_archived 9
"$here/describe.sh" "$etcdctl" $url >"$here/$commit.txt"
kill -KILL $! && wait
tar -czf "$here/$commit.tar.gz" --owner 0 --group 0 -C "$dir/kept" .
