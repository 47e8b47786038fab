#!/bin/sh
# Runs an action or a check in a member.
set -eu
# shellcheck source=/dev/null
. /local/lib.sh
me=$BERTH_ALLOC_INDEX

# shrink COUNT removes the members with an index of COUNT or more. etcd refuses a removal that would cost its quorum.
shrink() {
	[ "$1" -lt "$(replicas)" ] || return 0
	if [ "$me" -ge "$1" ]; then
		log "Cannot scale down: no remaining member is running. Start them, then repeat the upgrade."
		return 1
	fi
	for _ in $(seq 20); do
		if list=$(ctl "$me" member list); then
			surplus=$(echo "$list" | awk -F ', ' -v count="$1" 'substr($4, length("https://m") + 1) + 0 >= count { print $1 }')
			[ -n "$surplus" ] || return 0
			for id in $surplus; do ctl "$me" member remove "$id" || true; done
		fi
		sleep 1
	done
	log "Cannot scale down: the remaining members would have no quorum. Repair them, then repeat the upgrade."
	return 1
}

# Deleted and overwritten keys occupy space until their revisions are compacted.
defragment() {
	if ctl "$me" alarm list | grep -q NOSPACE; then
		revision=$(ctl "$me" get health --write-out fields | sed -n 's/^"Revision" : //p')
		ctl "$me" compaction --physical --command-timeout 30m "$revision" || true # fails if it is compacted already
	fi
	ctl "$me" defrag --command-timeout 30m
	ctl "$me" alarm disarm
}

case $1 in
set-password) set_password ;;
uses-password) store is password && set_password ;;
is-ready) test -e /tmp/voter ;;
is-leader) etcdctl --endpoints "127.0.0.1:$BERTH_PORT_CLIENT" endpoint status | cut -d , -f 5 | grep -q true ;;
status) ctl "$me" endpoint status --cluster --write-out table ;;
defragment) defragment ;;
shrink) shrink "$2" ;;
esac
