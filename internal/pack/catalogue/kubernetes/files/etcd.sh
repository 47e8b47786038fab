#!/bin/sh
# Runs a member of etcd. Its CA is not the cluster's, so no certificate of a user or a node can reach it.
set -eu
cd /secrets
# shellcheck source=/dev/null
. /local/pki.sh
derive_ca etcd-key etcd-ca
issue etcd-ca member /CN=member 3650 "DNS:$NAME"

url=https://$NAME:$BERTH_PORT_PEER state=new
others=$(echo "$MEMBERS" | tr ' ' '\n' | grep -vxF "$NAME" || true)

ctl() { etcdctl --cacert etcd-ca.crt --cert member.crt --key member.key --endpoints "https://$peer:$BERTH_PORT_CLIENT" "$@"; }
listens() { socat -u /dev/null "TCP4:$1:$2,connect-timeout=3" 2>/dev/null; }
all_listen() { for peer in $others; do listens "$peer" "$BERTH_PORT_PEER" || return; done; }

# find_quorum sets peer to a member that serves a linearizable read.
find_quorum() {
	for peer in $others; do listens "$peer" "$BERTH_PORT_CLIENT" && ctl get health 2>/dev/null && return; done
	return 1
}

# join replaces this member's ID if it has run before, because the member has lost its votes with its data.
join() {
	list=$(ctl member list) || return
	id=$(echo "$list" | awk -F ', ' -v url="$url" '$4 == url { print ($5 == "" ? "unused" : $1) }')
	[ "$id" != unused ] || return 0
	[ -z "$id" ] || ctl member remove "$id" || return
	ctl member add "$NAME" --peer-urls "$url"
}

# Without a quorum, etcd asks the others whether this member has run before, so all must be reachable.
if [ ! -d /data/db/member/wal ] && [ -n "$others" ]; then
	echo 'This member has no data. Waiting for a quorum, or for all other members.' >&2
	socat -U "TCP4-LISTEN:$BERTH_PORT_PEER,fork,reuseaddr" /dev/null &
	while :; do
		if find_quorum; then join && state=existing && break; else all_listen && break; fi
		sleep 1
	done
	kill $!
	wait
fi

# etcd 3.4 refuses to start on arm64 without this.
[ "$(uname -m)" != aarch64 ] || export ETCD_UNSUPPORTED_ARCH=arm64
exec etcd --name "$NAME" --data-dir /data/db --logger zap --log-level warn --snapshot-count 10000 \
	--pre-vote --heartbeat-interval 250 --election-timeout 2500 --initial-cluster "$CLUSTER" --initial-cluster-state $state \
	--listen-client-urls "https://0.0.0.0:$BERTH_PORT_CLIENT" --advertise-client-urls "https://$NAME:$BERTH_PORT_CLIENT" \
	--client-cert-auth --trusted-ca-file etcd-ca.crt --cert-file member.crt --key-file member.key \
	--listen-peer-urls "https://0.0.0.0:$BERTH_PORT_PEER" --initial-advertise-peer-urls "$url" \
	--peer-client-cert-auth --peer-trusted-ca-file etcd-ca.crt --peer-cert-file member.crt --peer-key-file member.key \
	--experimental-peer-skip-client-san-verification --experimental-watch-progress-notify-interval 2s \
	--listen-metrics-urls "http://0.0.0.0:$BERTH_PORT_METRICS"
