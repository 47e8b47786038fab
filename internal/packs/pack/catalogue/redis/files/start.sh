#!/bin/sh
# Runs Sentinel and Redis in one member. Redis never chooses its own role: it starts after a majority of
# the Sentinels has answered, and follows the answer with the newest epoch.
set -eu
umask 077
# shellcheck source=/dev/null
. /local/lib.sh
me=$BERTH_ALLOC_INDEX conf=/data/sentinel.conf redis_pid='' sentinel_pid='' size='' mismatches=0
# Escapes make any value of the variable a single argument in the configuration.
password=$(printf %s "$REDISCLI_AUTH" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g')

stop() { [ -z "$1" ] || { kill "$1" 2>/dev/null && wait "$1"; } || true; }

shut_down() {
	if reports "$me" '^role:master' && reports "$me" state=online; then
		switchover "$me" "$(replicas)" || true
		# Let this Sentinel reconfigure the other replicas before it exits.
		retry 25 failover_finished || true
	fi
	stop "$redis_pid"
	stop "$sentinel_pid"
	exit "$1"
}
# shellcheck disable=SC2317 # called through retry
failover_finished() { ! sentinel "$me" master "$NAME" | grep -q failover_in_progress; }
trap 'shut_down 0' TERM INT

# start_sentinel [PRIMARY] keeps the state in Sentinel's file and rewrites the settings.
start_sentinel() {
	stop "$sentinel_pid"
	touch $conf
	{
		grep -E '^sentinel (monitor|known-[a-z]+|[a-z]+-epoch) ' $conf || true
		[ $# = 0 ] || echo "sentinel monitor $NAME m$1.$MEMBERS $BERTH_PORT_CLIENT $(($(replicas) / 2 + 1))"
		cat <<-EOF
			port $BERTH_PORT_SENTINEL
			bind 0.0.0.0
			dir /tmp
			requirepass "$password"
			sentinel myid $(echo "m$me.$MEMBERS" | sha1sum | cut -c 1-40)
			sentinel resolve-hostnames yes
			sentinel announce-hostnames yes
			sentinel announce-ip m$me.$MEMBERS
		EOF
	} >$conf.new
	! grep -q '^sentinel monitor' $conf.new || cat >>$conf.new <<-EOF
		sentinel auth-pass $NAME "$password"
		sentinel down-after-milliseconds $NAME 6000
		sentinel failover-timeout $NAME 15000
		sentinel parallel-syncs $NAME 4
	EOF
	sync $conf.new
	mv $conf.new $conf
	redis-server $conf --sentinel &
	sentinel_pid=$!
}

# survey prints "PRIMARY FLAGS EPOCH", or "empty", for each Sentinel that answers.
survey() {
	for i in $(seq 0 $(($(replicas) - 1))); do
		reply=$(sentinel "$i" master "$NAME" 2>&1) || true
		case $reply in
		*"No such master"*) echo empty ;;
		*) echo "$reply" | table config-epoch ;;
		esac
	done
}

may_found() { { store restoring && [ -e /data/complete ]; } || store may-create; }

# find_primary sets primary, and fails if Redis cannot start safely yet.
find_primary() {
	answers=$(survey)
	primary=$(echo "$answers" | grep -v empty | sort -k 3n | tail -n 1 | cut -d ' ' -f 1)
	if [ "$me" = 0 ] && [ "$(echo "$answers" | grep -c empty)" = "$(replicas)" ] && may_found; then
		log "No member has a primary. This member is the first."
		primary=0
		touch /data/complete
	fi
	[ -n "$primary" ] && [ "$(echo "$answers" | wc -l)" -gt $(($(replicas) / 2)) ] || return 1
	grep -q '^sentinel monitor' $conf || start_sentinel "$primary"
	[ "$primary" = "$me" ] || return 0
	# A primary that has lost its volume waits for the failover: its replicas would copy the empty data set.
	[ -e /data/complete ] && ! echo "$answers" | grep -q failover_in_progress
}

# A primary needs a majority to accept writes, and notices its loss (3 s) before Sentinel replaces it (6 s).
# A replica may be outdated when it starts, so it cannot be promoted before it has synchronized.
start_redis() {
	mkdir -p /data/db
	cat >/secrets/redis.conf <<-EOF
		port $BERTH_PORT_CLIENT
		bind 0.0.0.0
		tls-port $BERTH_PORT_TLS
		tls-cert-file /secrets/server.pem
		tls-key-file /secrets/server.pem
		tls-auth-clients no
		dir /data/db
		requirepass "$password"
		masterauth "$password"
		appendonly yes
		appendfsync $FSYNC
		save ""
		maxmemory $((MEMORY_MIB / 2))mb
		maxmemory-policy $EVICTION
		repl-backlog-size $((MEMORY_MIB / 32))mb
		repl-diskless-sync-delay 1
		replica-announce-ip m$me.$MEMBERS
		replica-priority 0
		min-replicas-to-write $(($(replicas) / 2))
		min-replicas-max-lag 3
	EOF
	# The exporter sends its credentials to any address that a request names, so it must not know the password.
	[ -z "${BERTH_PORT_METRICS:-}" ] || echo 'user metrics on nopass +ping +info +latency|latest +latency|histogram +slowlog|len' >>/secrets/redis.conf
	[ "$primary" = "$me" ] || echo "replicaof m$primary.$MEMBERS $BERTH_PORT_CLIENT" >>/secrets/redis.conf
	redis-server /secrets/redis.conf &
	redis_pid=$!
}

allow_promotion() {
	[ ! -e /tmp/synced ] && reports "$me" '^(role:master|master_link_status:up)' && reports_saved || return 0
	touch /data/complete
	configure "$me" replica-priority 100 && touch /tmp/synced
}
reports_saved() { redis "$me" info persistence | grep -q '^aof_rewrite_in_progress:0'; }

# resize applies the number of members. A primary waits for new replicas before it depends on them.
resize() {
	count=$(replicas)
	[ "$count" != "$size" ] || return 0
	sentinel "$me" set "$NAME" quorum $((count / 2 + 1)) >/dev/null || return 0
	online=$(redis "$me" info replication 2>/dev/null | grep -c state=online)
	if [ "$online" -ge $((count / 2)) ] || reports "$me" '^role:slave'; then
		configure "$me" min-replicas-to-write $((count / 2)) && size=$count
	fi
}

# Sentinel counts stopped members towards its majority until it is reset. It then discovers the others
# through the primary, which must therefore be up.
forget_surplus() {
	grep -q "^sentinel known-.* \"\?m[$(replicas)-9]\." $conf || return 0
	sentinel "$me" master "$NAME" | table config-epoch | grep -q ' master ' || return 0
	for kind in replicas sentinels; do sentinel "$me" $kind "$NAME" | table flags; done | grep -q "^[$(replicas)-9] .*s_down" || return 0
	sentinel "$me" reset "$NAME" >/dev/null && sentinel "$me" flushconfig >/dev/null
}

# If Sentinel names this member as the primary while it is a replica, no member is the primary.
check_role() {
	if grep -q "^sentinel monitor [^ ]* \"\?m$me\." $conf && reports "$me" '^role:slave'; then
		mismatches=$((mismatches + 1))
	else
		mismatches=0
	fi
	[ $mismatches -ge 10 ] || return 0
	log "Sentinel expects this replica to be the primary. Restarting."
	shut_down 1
}

# Redis refuses to load a damaged log. The member waits for another primary to copy, or for the action repair.
await_repair() {
	[ -d /data/db/appendonlydir ] && ! check_log >&2 || return 0
	echo "The append-only file is damaged. Waiting for another primary, or for the action repair." | tee /tmp/damaged >&2
	while [ -e /tmp/damaged ] && kill -0 "$sentinel_pid"; do
		if reports "$(primary)" '^role:master'; then
			log "Replacing the damaged data with the primary's."
			rm -rf /data/complete /data/db /tmp/damaged
		fi
		sleep 1
	done
}

domain=$BERTH_NAMESPACE.berth
sh /local/tls.sh /secrets/ca-seed "DNS:$NAME.$domain" "DNS:$NAME-rw.$domain" "DNS:$NAME-ro.$domain" "DNS:m$me.$MEMBERS" "IP:$BERTH_IP_TLS" IP:127.0.0.1
! store restored || rm -f $conf # it names the members of the backup's installation
store adopted
start_sentinel
log "Waiting for a majority of the Sentinels to name the primary."
until find_primary; do
	kill -0 "$sentinel_pid"
	sleep 1
done
store adopted
start_redis
set +e
while kill -0 "$redis_pid" && kill -0 "$sentinel_pid"; do
	allow_promotion
	resize
	forget_surplus
	check_role
	sleep 2 &
	wait $!
done
if [ ! -e /tmp/synced ] && ! kill -0 "$redis_pid" 2>/dev/null; then
	wait "$redis_pid"
	[ $? != 1 ] || await_repair
fi
shut_down 1
