#!/bin/sh
# Runs a member of etcd. Its CA is not the cluster's, so no certificate of a user or a node can reach it.
set -eu
cd /secrets
# shellcheck source=/dev/null
. /local/pki.sh
derive_ca etcd-key etcd-ca
issue etcd-ca member /CN=member 3650 "DNS:$NAME"

url=https://$NAME:$BERTH_PORT_PEER state=new installation=${BERTH_JOB_NAME%-etcd}
others=$(echo "$MEMBERS" | tr ' ' '\n' | grep -vxF "$NAME" || true)

store() { BERTH_JOB_NAME=$installation sh /local/store.sh "$@"; }
ctl() { etcdctl --cacert etcd-ca.crt --cert member.crt --key member.key --endpoints "https://$peer:$BERTH_PORT_CLIENT" "$@"; }
listens() { socat -u /dev/null "TCP4:$1:$2,connect-timeout=3" 2>/dev/null; }
all_listen() { for peer in $others; do listens "$peer" "$BERTH_PORT_PEER" || return; done; }

# find_quorum sets peer to a member that serves a linearizable read.
find_quorum() {
	for peer in $others; do listens "$peer" "$BERTH_PORT_CLIENT" && ctl get health 2>/dev/null && return; done
	return 1
}

# join replaces this member's ID if it has run before, because the member has lost its votes with its data.
# It records the members, because a restored member has no quorum from then until this one has started.
join() {
	list=$(ctl member list) || return
	id=$(echo "$list" | awk -F ', ' -v url="$url" '$4 == url { print ($5 == "" ? "unused" : $1) }')
	if [ "$id" != unused ]; then
		[ -z "$id" ] || ctl member remove "$id" || return
		# JSON needs no further request, unlike the default output.
		ctl member add "$NAME" --peer-urls "$url" --write-out json || return
	fi
	mkdir -p /data/db
	{ echo "$url" && echo "$list" | awk -F ', ' '{ print $4 }'; } | sort -u | sed 's|^https://\(.*\):.*|\1=&|' | paste -sd , >/data/db/joining
	sync -f /data
}

# may_start succeeds once this member has joined the others, or may create a cluster with them.
may_start() {
	if find_quorum; then
		join
	else # etcd asks the others whether this member has run before, so all must be reachable
		[ -s /data/db/joining ] || { all_listen && store may-create; }
	fi
}

# adopt makes the database of a backup the first member of a new cluster.
adopt() {
	[ -d /data/.berth-restoring ] || [ ! -d /data/db ] || mv /data/db /data/.berth-restoring
	[ -e /data/.berth-restoring/member/snap/db ] || return 0
	rm -rf /data/db
	etcdctl snapshot restore /data/.berth-restoring/member/snap/db --skip-hash-check --data-dir /data/db --name "$NAME" \
		--initial-cluster "$NAME=$url" --initial-advertise-peer-urls "$url" --initial-cluster-token "$BERTH_ALLOC_ID"
}

# With another key, the API server could not read the existing Secrets, and would add ones that the right key cannot read.
key_id() { digest encryption-key id | base64; }
while [ -s /data/key-id ] && [ "$(cat /data/key-id)" != "$(key_id)" ]; do
	original=KEY
	[ ! -s /data/encryption-key ] || original="\"\$(berth job exec $BERTH_JOB_NAME cat /data/encryption-key)\""
	[ -e /tmp/refused ] || echo "The data has another encryption key. Store the original with: berth var put $installation/encryption-key value=$original" | tee /tmp/refused >&2
	sleep 2
done

! store restored || adopt
store adopted
rm -rf /data/.berth-restoring
if [ ! -d /data/db/member/wal ]; then
	[ -z "$others" ] || echo 'This member has no data. Waiting for a quorum, or for all other members.' >&2
	socat -U "TCP4-LISTEN:$BERTH_PORT_PEER,fork,reuseaddr" /dev/null &
	until may_start; do sleep 1; done
	kill $!
	wait
	[ ! -s /data/db/joining ] || state=existing CLUSTER=$(cat /data/db/joining)
	store adopted
else
	rm -f /data/db/joining
fi
[ -s /data/key-id ] || key_id >/data/key-id
# The volume's backups, which are encrypted, must hold the key: its variable is lost with the installation.
[ -s /data/encryption-key ] || { cp encryption-key /data/.encryption-key && sync -f /data && mv /data/.encryption-key /data/encryption-key; }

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
