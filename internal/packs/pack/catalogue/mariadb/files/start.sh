#!/bin/sh
# Runs one member. It joins a running cluster if there is one. Otherwise it waits for all members, and the
# one with the most transactions starts the cluster. That decision is never stored, so it cannot go stale.
set -eu
# shellcheck source=/dev/null
. /local/lib.sh
me=$BERTH_ALLOC_INDEX db=/data/db server=

publish() { echo "$*" >/tmp/state.new && mv /tmp/state.new /tmp/state; }

shut_down() {
	publish starting
	if [ -n "$server" ] && kill "$server" 2>/dev/null; then
		timeout 100 tail --pid "$server" --sleep-interval 0.2 -f /dev/null || log "MariaDB did not shut down."
	fi
	exit "$1"
}
trap 'shut_down 0' TERM INT

# position prints "UUID SEQNO" of the last transaction in this member's data.
position() {
	rm -f $db/wsrep_sst.pid
	if [ -e $db/sst_in_progress ] || [ -d $db/.sst ]; then # a failed transfer leaves only .sst
		rm -f $db/grastate.dat
		echo partial -1
	elif [ ! -d $db/mysql ]; then
		echo empty -1
	elif ! awk '$1 == "uuid:" { uuid = $2 } $1 == "seqno:" && $2 >= 0 { print uuid, $2; found = 1 } END { exit !found }' $db/grastate.dat 2>/dev/null; then
		mariadbd --defaults-file=/tmp/my.cnf --wsrep-recover --wsrep-cluster-address=gcomm:// >/tmp/recovery.log 2>&1 || cat /tmp/recovery.log >&2
		sed -n 's/.*Recovered position: \([0-9a-f-]*\):\(-\?[0-9]*\).*/\1 \2/p' /tmp/recovery.log | grep . || echo damaged -1
	fi
}

# The accounts accept no password until apply_secrets has run.
create() {
	log "No member has data. Creating the database."
	rm -rf /data/new
	mariadb-install-db --no-defaults --datadir=/data/new --auth-root-socket-user=app --skip-test-db --skip-name-resolve >/dev/null
	mariadbd --no-defaults --datadir=/data/new --bootstrap <<-EOF
		FLUSH PRIVILEGES;
		CREATE DATABASE \`$DATABASE\` CHARACTER SET utf8mb4;
		CREATE USER root@'%' IDENTIFIED BY PASSWORD '$(head -c 32 /dev/urandom | password_hash)';
		GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;
		CREATE USER app@'%' IDENTIFIED BY PASSWORD '$(head -c 32 /dev/urandom | password_hash)';
		GRANT ALL ON \`$(echo "$DATABASE" | sed 's/_/\\_/g')\`.* TO app@'%';
	EOF
	mv -T /data/new $db
}

password_hash() { echo "*$(openssl sha1 -binary | sha1sum | cut -c 1-40 | tr a-f A-F)"; }

# set_password USER reads the password from standard input. An unchanged one needs no write, which a full volume would refuse.
# shellcheck disable=SC2317 # called through on_change
set_password() {
	hash=$(printf %s "$(cat)" | password_hash)
	sql "SHOW CREATE USER $1@'%'" | grep -qF "$hash" || sql "ALTER USER IF EXISTS $1@'%' IDENTIFIED BY PASSWORD '$hash'"
}

# on_change FILE COMMAND... passes a secret to the command, unless the command has already accepted that value.
on_change() (
	umask 077
	file=/secrets/$1
	shift
	cmp -s "$file" "$file.used" || { cat "$file" >"$file.next" && "$@" <"$file.next" && mv "$file.next" "$file.used"; } || true
)

apply_secrets() {
	on_change root-password set_password root
	importing || on_change password set_password app
	on_change server.pem sql 'FLUSH LOCAL SSL'
}

# The table berth_imported keeps a restore from replacing this data, should its volumes return during one.
protect_data() {
	[ -e $db/mysql/berth_imported.frm ] || store restoring ||
		sql 'CREATE TABLE IF NOT EXISTS mysql.berth_imported (id INT PRIMARY KEY) ENGINE = InnoDB' || true
}

# choose_cluster sets peers to the addresses of a running cluster, or to nothing if this member starts it.
choose_cluster() {
	previous=
	while :; do
		states=$(survey "$(replicas)")
		peers=$(echo "$states" | while read -r i state; do
			[ "$state" != synced ] || address "$i" | sed "s/\$/:$BERTH_PORT_GALERA/"
		done | paste -s -d ,)
		[ -z "$peers" ] || return 0
		# Two equal surveys show that all members were waiting at the same time.
		if [ "$states" != "$previous" ]; then
			log "No cluster is running. Members: $(echo "$states" | paste -s -d ,)"
		elif [ "$(echo "$states" | elect "$([ ! -e /tmp/force ] || echo force)")" = "$me" ]; then
			if [ "$position" != "empty -1" ] || store restoring || store may-create; then return 0; fi
		fi
		previous=$states
		sleep 1
	done
}

# supervise returns if MariaDB exits or stays without a quorum. Galera waits for ever for members that
# have restarted, so the remaining ones must take part in the next election.
supervise() {
	isolated=0 orphaned=0
	while kill -0 "$server" 2>/dev/null && [ $isolated -lt 10 ]; do
		status=$(sql "SHOW STATUS WHERE variable_name IN ('wsrep_cluster_status', 'wsrep_local_state')" 2>/dev/null | sort | cut -f 2 | xargs)
		case $status in
		"Primary 4" | "Primary 2") protect_data && apply_secrets && publish synced && isolated=0 ;; # 2 is the donor of a state transfer
		non-Primary* | Disconnected*) publish starting && isolated=$((isolated + 1)) ;;
		*) publish starting ;;
		esac
		# Once mbstream has received everything, the transfer needs no donor, and may be the newest copy.
		if [ -e $db/sst_in_progress ] && pgrep -x mbstream >/dev/null && survey "$(replicas)" | lacks_donor; then orphaned=$((orphaned + 1)); else orphaned=0; fi
		if [ $orphaned -ge 5 ]; then
			log "The donor of this member's state transfer has stopped. Restarting."
			# A transfer creates .sst before it replaces any data. Intact data must count in the election.
			[ -d $db/.sst ] || [ "$position" = "partial -1" ] || rm -f $db/sst_in_progress
			exit 1 # a shutdown would remove the mark of an interrupted transfer
		fi
		sleep 2 &
		wait $!
	done
	log "MariaDB has exited or has no quorum. Restarting."
}

mkdir -p $db
rm -f /secrets/*.used
domain=$BERTH_NAMESPACE.berth
sh /local/tls.sh /secrets/peer-key "DNS:$BERTH_JOB_NAME.$domain" "DNS:$BERTH_JOB_NAME-rw.$domain" "DNS:m$me.$MEMBERS" "IP:$BERTH_IP_GALERA" IP:127.0.0.1
on_change server.pem true
sh /local/metrics.sh mysql_global_status 'sh /local/action.sh metrics' &
sh /local/configure.sh >/tmp/my.cnf
position=$(position)
publish waiting "$(date +%s%N)" "$position"
socat -U "TCP4-LISTEN:$BERTH_PORT_STATE,fork,reuseaddr" OPEN:/tmp/state &
choose_cluster
store adopted
publish starting

set -- "--wsrep-cluster-address=gcomm://$peers"
case $position in
empty*) [ -n "$peers" ] || create ;;
damaged*) rm -f $db/grastate.dat ;; # requests a full state transfer
partial*) ;;
*) set -- "$@" "--wsrep-start-position=$(echo "$position" | tr ' ' :)" ;;
esac
if [ -z "$peers" ]; then
	log "Starting the cluster from this member."
	[ ! -e $db/grastate.dat ] || sed -i 's/^safe_to_bootstrap:.*/safe_to_bootstrap: 1/' $db/grastate.dat
	set -- "$@" --wsrep-new-cluster
fi
mariadbd --defaults-file=/tmp/my.cnf "$@" &
server=$!
supervise
shut_down 1
