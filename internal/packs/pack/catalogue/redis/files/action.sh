#!/bin/sh
# Runs an action or a check in a member.
set -eu
# shellcheck source=/dev/null
. /local/lib.sh
me=$BERTH_ALLOC_INDEX

set_priorities() {
	for i in $(seq "$1" $(($(replicas) - 1))); do configure "$i" replica-priority "$2" || true; done
}

# shrink COUNT ensures that the primary has an index below COUNT.
shrink() {
	[ "$1" -lt "$(replicas)" ] || return 0
	old=$(primary)
	if [ -z "$old" ] || ! reports "$old" '^role:master'; then
		log "Cannot scale down without a primary. Repair the members, then repeat the upgrade."
		return 1
	fi
	[ "$old" -ge "$1" ] || return 0
	count=$1
	trap 'set_priorities "$count" 100' EXIT
	set_priorities "$count" 0
	switchover "$old" "$count"
}

writable() {
	redis "$me" info replication | awk '
		/^role:master/ { primary = 1 }
		/^min_slaves_good_slaves:0/ { alone = 1 }
		END { exit !primary || alone }'
}

# Sentinel discovers a new replica through the primary, within 10 s. Until then it cannot promote the replica.
monitored() { grep -Eq "^sentinel (monitor|known-replica) [^ ]* \"?m$me\." /data/sentinel.conf; }

# storage_works prints the reason if the member cannot read or write its log.
storage_works() {
	! cat /tmp/damaged 2>/dev/null && ! redis "$me" ping 2>&1 | grep MISCONF
}

# synced prints the remedy if the member has no primary to synchronize with.
synced() {
	[ ! -e /tmp/synced ] || return 0
	! sentinel "$me" master "$NAME" 2>/dev/null | grep -q o_down || echo "The primary is down. If it has lost its host or volume, run the action promote."
	return 1
}

repair() {
	[ -e /tmp/damaged ] || { echo "Member $me needs no repair." && return; }
	rm -rf /data/damaged
	cp -a /data/db /data/damaged
	echo y | check_log --fix
	rm /tmp/damaged
}

case $1 in
is-primary) writable ;;
is-replica) reports "$me" '^master_link_status:up' ;;
uses-password) store is password && redis "$me" ping >&2 ;;
is-ready) store usable && storage_works && synced && monitored && reports "$me" '^(role:master|master_link_status:up)' ;;
switchover) switchover "$me" "$(replicas)" ;;
promote) configure "$me" replica-priority 1 && echo "Sentinel promotes member $me within a minute if the primary is down." ;;
repair) repair ;;
shrink) shrink "$2" ;;
esac
