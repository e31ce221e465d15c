#!/usr/bin/env bash
# describe.sh ETCDCTL ENDPOINT: prints all that make.sh has stored in a server.
set -euo pipefail
export LC_ALL=C
ctl=("$1" --endpoints "$2" --user root:secret --dial-timeout 60s --command-timeout 60s)
fields() { "${ctl[@]}" "$@" -w fields | grep -vE '^"(ClusterID|MemberID|RaftTerm|TTL)"'; }

fields get --prefix small/
last=$(fields get none | sed -n 's/^"Revision" : //p')
for revision in $(seq "$last"); do
    # Without the header, which has the member's identity.
    if keys=$(fields get --prefix '' --rev "$revision"); then
        echo "revision $revision: $(sha256sum <<<"$keys")"
    else
        echo "revision $revision: compacted"
    fi
done
for lease in $("${ctl[@]}" lease list | tail -n +2 | sort); do
    fields lease timetolive --keys "$lease"
done
status=$("${ctl[@]}" auth status)
if [[ $status == *true* ]]; then
    echo "$status"
    "${ctl[@]}" user list
    "${ctl[@]}" user get app --detail
fi
