#!/bin/sh
# Runs a member of etcd. Its CA is not the cluster's, so no certificate of a user or a node can reach it.
set -eu
cd /secrets
# shellcheck source=/dev/null
. /local/pki.sh
derive_ca etcd-key etcd-ca
issue etcd-ca member /CN=member 3650 "DNS:$NAME"

# etcd 3.4 refuses to start on arm64 without this.
[ "$(uname -m)" != aarch64 ] || export ETCD_UNSUPPORTED_ARCH=arm64
exec etcd --name "$NAME" --data-dir /data/db --logger zap --log-level warn --snapshot-count 10000 \
	--pre-vote --heartbeat-interval 250 --election-timeout 2500 --initial-cluster "$CLUSTER" \
	--listen-client-urls "https://0.0.0.0:$BERTH_PORT_CLIENT" --advertise-client-urls "https://$NAME:$BERTH_PORT_CLIENT" \
	--client-cert-auth --trusted-ca-file etcd-ca.crt --cert-file member.crt --key-file member.key \
	--listen-peer-urls "https://0.0.0.0:$BERTH_PORT_PEER" --initial-advertise-peer-urls "https://$NAME:$BERTH_PORT_PEER" \
	--peer-client-cert-auth --peer-trusted-ca-file etcd-ca.crt --peer-cert-file member.crt --peer-key-file member.key \
	--experimental-peer-skip-client-san-verification --experimental-watch-progress-notify-interval 2s \
	--listen-metrics-urls "http://0.0.0.0:$BERTH_PORT_METRICS"
