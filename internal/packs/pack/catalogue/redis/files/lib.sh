# Functions that start.sh and action.sh share.
# shellcheck shell=sh
me=$BERTH_ALLOC_INDEX
REDISCLI_AUTH=$(cat /secrets/password)
export REDISCLI_AUTH

log() { echo "$*" >&2; }
store() { sh /local/store.sh "$@"; }
replicas() { cat /local/replicas; }
check_log() { redis-check-aof "$@" /data/db/appendonlydir/appendonly.aof.manifest; }

# call INDEX PORT ARG... sends a command to a member.
call() (
	host=m$1.$MEMBERS port=$2
	[ "$1" != "$me" ] || host=127.0.0.1
	shift 2
	exec timeout 3 redis-cli -e -h "$host" -p "$port" "$@"
)
redis() { index=$1 && shift && call "$index" "$BERTH_PORT_CLIENT" "$@"; }
sentinel() { index=$1 && shift && call "$index" "$BERTH_PORT_SENTINEL" sentinel "$@"; }
configure() { redis "$1" config set "$2" "$3" >/dev/null; }

# reports INDEX REGEXP succeeds if a line of the member's INFO replication matches.
reports() { redis "$1" info replication 2>/dev/null | grep -Eq "$2"; }

# table FIELD prints "INDEX FLAGS VALUE" for each instance in a reply of Sentinel.
table() {
	awk -v field="$1" 'NR % 2 { key = $0; next }
		key == "ip" { member = substr($0, 2) + 0 }
		key == "flags" { flags = $0 }
		key == field { print member, flags, $0 }'
}

# primary prints the primary's index according to this member's Sentinel.
primary() { sentinel "$me" get-master-addr-by-name "$NAME" | sed -n '1s/^m\([0-9]*\)\..*/\1/p'; }

# retry COUNT COMMAND... runs the command up to COUNT times, 0.2 s apart, until it succeeds.
retry() (
	count=$1
	shift
	until "$@"; do
		[ $((count -= 1)) -gt 0 ] || exit 1
		sleep 0.2
	done
)

# successor_below COUNT succeeds if Sentinel has a replica to promote, and all such have an index below COUNT.
successor_below() {
	sentinel "$me" replicas "$NAME" | table slave-priority |
		awk -v count="$1" '$2 == "slave" && $3 > 0 { found = 1; if ($1 >= count) surplus = 1 } END { exit !found || surplus }'
}

# caught_up INDEX OFFSET succeeds if all online replicas of the primary have reached the offset.
caught_up() {
	redis "$1" info replication |
		awk -F '[=,]' -v offset="$2" '/^slave[0-9]+:.*state=online/ { found = 1; if ($8 < offset) behind = 1 } END { exit !found || behind }'
}

replaced() { new=$(primary) && [ -n "$new" ] && [ "$new" != "$1" ]; }

# switchover OLD COUNT moves the primary to a member below COUNT. SENTINEL FAILOVER alone would leave the
# old primary writable for several seconds, so that one refuses writes first.
switchover() (
	old=$1 status=1
	retry 75 successor_below "$2" || { log "Cannot switch over: no replica is in sync." && exit 1; }
	configure "$old" min-replicas-to-write 99 || exit 1
	offset=$(redis "$old" info replication | tr -d '\r' | sed -n 's/^master_repl_offset://p')
	if retry 50 caught_up "$old" "$offset" && retry 50 sentinel "$me" failover "$NAME" >/dev/null && retry 100 replaced "$old"; then
		status=0
		redis "$old" replicaof "m$(primary).$MEMBERS" "$BERTH_PORT_CLIENT" >/dev/null
		log "Member $(primary) is the primary."
	else
		log "Cannot switch over: the replicas did not catch up, or Sentinel did not promote one."
	fi
	configure "$old" min-replicas-to-write $(($(replicas) / 2))
	exit $status
)
