#!/bin/sh
# Runs one member. A member without data joins the cluster as a learner, or creates the cluster if it
# is member 0 and all others report that they have no data either.
set -eu
# shellcheck source=/dev/null
. /local/lib.sh
cd /tmp
me=$BERTH_ALLOC_INDEX child=

stop_child() {
	[ -z "$child" ] || { kill "$child" 2>/dev/null && wait "$child"; } || true
	child=
}
# etcd transfers its leadership when it receives SIGTERM.
trap 'stop_child; exit 0' TERM INT

# find_peer sets peer to another member that has a quorum, and id to this member's ID there, if any.
find_peer() {
	for peer in $(others); do
		if in_quorum "$peer" && list=$(ctl "$peer" member list); then
			id=$(echo "$list" | awk -F ', ' -v url="$(peer_url "$me")" '$4 == url { print $1 }')
			return 0
		fi
	done
	return 1
}

removed() { find_peer && [ -z "$id" ]; }

retire_data() {
	log "This member was removed from the cluster. Moving its data to /data/removed."
	rm -rf /data/removed /tmp/voter
	mv /data/db /data/removed
}

others_are_empty() {
	for i in $(others); do
		[ "$(timeout 3 socat -u "TCP4:m$i.$MEMBERS:$BERTH_PORT_PEER" - 2>/dev/null)" = empty ] || return 1
	done
}

# serve ARG... starts etcd in the background.
serve() {
	etcd --name "m$me" --logger zap --log-level warn --pre-vote --heartbeat-interval 250 --election-timeout 2500 \
		--auto-compaction-retention "$HISTORY" --snapshot-count 10000 \
		--advertise-client-urls "http://m$me.$MEMBERS:$BERTH_PORT_CLIENT" --initial-advertise-peer-urls "$(peer_url "$me")" \
		--listen-peer-urls "https://0.0.0.0:$BERTH_PORT_PEER" --peer-client-cert-auth --experimental-peer-skip-client-san-verification \
		--peer-cert-file /secrets/cert.pem --peer-key-file /secrets/key.pem --peer-trusted-ca-file /secrets/ca.pem "$@" &
	child=$!
}

# create enables authentication over a Unix socket, before any client can connect. The generated password
# is too long to guess, so it gets a cheap hash, which keeps logins fast.
create() {
	log "Creating a new cluster."
	rm -rf /data/new
	serve --data-dir /data/new --bcrypt-cost 4 --listen-client-urls unix://setup:0 \
		--initial-cluster "m0=$(peer_url 0)" --initial-cluster-token "$BERTH_ALLOC_ID"
	setup="etcdctl --endpoints unix://setup:0 --dial-timeout 10s --command-timeout 1m"
	until $setup get health 2>/dev/null; do
		kill -0 "$child"
		sleep 0.5
	done
	$setup user add root --interactive=false </secrets/password
	$setup role add root
	$setup user grant-role root root
	$setup auth enable
	stop_child
	(umask 077 && cp /secrets/password /data/password)
	rm -rf /data/db
	mv /data/new /data/db
}

# adopt makes the database of a backup the first member of a new cluster.
adopt() {
	[ -d /data/.berth-restoring ] || [ ! -d /data/db ] || mv /data/db /data/.berth-restoring
	[ -e /data/.berth-restoring/member/snap/db ] || return 0
	rm -rf /data/db
	etcdctl snapshot restore /data/.berth-restoring/member/snap/db --skip-hash-check --data-dir /data/db --name m0 \
		--initial-cluster "m0=$(peer_url 0)" --initial-advertise-peer-urls "$(peer_url 0)" --initial-cluster-token "$BERTH_ALLOC_ID"
}

# join sets cluster to the members' URLs. A member that has lost its data has also lost its votes, so
# it must not keep its ID.
join() {
	[ -z "$id" ] || ctl "$peer" member remove "$id" || return 1
	added=$(ctl "$peer" member add "m$me" --learner --peer-urls "$(peer_url "$me")") || return 1
	cluster=$(echo "$added" | sed -n 's/^ETCD_INITIAL_CLUSTER="\(.*\)"$/\1/p')
	rm -rf /data/db
}

create_or_join() {
	log "This member has no data. Waiting for a quorum, or for all members to report that they have none."
	until find_peer && join; do
		if [ "$me" = 0 ] && others_are_empty && store may-create; then
			create
			return
		elif [ "$me" != 0 ] && [ -z "$child" ]; then
			echo empty >answer
			socat -U "TCP4-LISTEN:$BERTH_PORT_PEER,fork,reuseaddr,max-children=1" OPEN:answer 2>/dev/null &
			child=$!
		fi
		sleep 1
	done
	stop_child
}

# A learner has no vote, so it cannot cost the cluster its quorum while it catches up.
become_voter() {
	until set_password; do
		# With authentication, only the leader accepts the promotion.
		if find_peer; then
			for i in $(others); do ! ctl "$i" member promote "$id" 2>/dev/null || break; done
		fi
		sleep 1
	done
	touch /tmp/voter
}

service=$BERTH_JOB_NAME domain=$BERTH_NAMESPACE.berth
sh /local/tls.sh /secrets/peer-key "DNS:m$me.$MEMBERS" "DNS:$service.$domain" "DNS:$service-leader.$domain" "IP:$BERTH_IP_TLS" IP:127.0.0.1
! store restored || adopt
store adopted
rm -rf /data/.berth-restoring
while :; do
	cluster="m$me=$(peer_url "$me")" # ignored once the member has data
	if [ -d /data/db/member/wal ] && removed; then retire_data; fi
	[ -d /data/db/member/wal ] || create_or_join
	store adopted
	serve --data-dir /data/db --listen-client-urls "http://0.0.0.0:$BERTH_PORT_CLIENT,https://0.0.0.0:$BERTH_PORT_TLS" \
		--cert-file /secrets/server.pem --key-file /secrets/server.pem \
		--initial-cluster "$cluster" --initial-cluster-state existing
	become_voter &
	promoter=$!
	wait "$child" # etcd exits with 0 when it learns of its removal
	kill "$promoter" 2>/dev/null || true
	if [ -e /tmp/voter ] && removed; then
		retire_data
		# A scale-down stops this member now. If the upgrade was interrupted, the member joins again.
		sleep 60 &
		child=$!
		wait "$child"
	fi
	sleep 1
done
