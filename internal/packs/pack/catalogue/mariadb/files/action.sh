#!/bin/sh
# Runs an action or a check in a member.
set -eu
# shellcheck source=/dev/null
. /local/lib.sh
me=$BERTH_ALLOC_INDEX

fail() { log "$*" && exit 1; }

bootstrap() {
	best=$(survey "$(replicas)" | elect force)
	[ -n "$best" ] || fail "Cannot bootstrap: a member is running, or none has data. See the action status."
	[ "$best" = "$me" ] || fail "Member $best has the most transactions. Repeat the action with -member $best."
	touch /tmp/force
	echo "Starting the cluster from member $me."
}

# Members that stop cleanly leave the quorum, so a scale-down only needs the others to be up to date.
shrink() {
	[ "$1" -lt "$(replicas)" ] || return 0
	! survey "$1" | grep -v synced >&2 || fail "Cannot scale down: these members are not in sync. Repair them, then repeat the upgrade."
}

case $1 in
is-ready)
	store usable
	! importing || fail "Waiting for the job $BERTH_JOB_NAME-import to load the backup."
	grep -x synced /tmp/state && test -e /secrets/password.used
	;;
metrics) sql 'SHOW GLOBAL STATUS' | sed 's/\tON$/ 1/; s/\tOFF$/ 0/' ;;
# The writer is the member that has run longest, so a member that returns does not take the role back.
is-writer) grep -qx synced /tmp/state && sql 'SELECT MIN(node_name) = @@wsrep_node_name FROM mysql.wsrep_cluster_members' | grep -qx 1 ;;
status) survey "$(replicas)" | awk '{ print "member", $1 ":", $2, $4, $5 }' ;;
bootstrap) bootstrap ;;
shrink) shrink "$2" ;;
esac
