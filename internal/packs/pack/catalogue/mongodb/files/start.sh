#!/bin/sh
# Runs mongod, and member.js whenever the member is not part of the replica set or a secret has changed.
set -eu
# shellcheck source=/dev/null
. /local/lib.sh
trap 'exit 0' TERM INT
cache=$(awk -v mib="$MEMORY_MIB" 'BEGIN { gib = (mib / 1024 - 1) / 2; print (gib < 0.25 ? 0.25 : gib) }')

# standalone ARG... starts mongod without replication, on a socket.
standalone() {
	mongod --dbpath /data/db --bind_ip /tmp/restore.sock --wiredTigerCacheSizeGB "$cache" --fork --logpath /tmp/restore.log "$@" ||
		{ tail /tmp/restore.log >&2 && exit 1; }
}

# adopt removes the replica set from a backup. Only the oplog has the writes since the last checkpoint, so it is replayed first.
adopt() {
	if [ -e /data/db/configured ]; then
		standalone --setParameter recoverFromOplogAsStandalone=true --setParameter takeUnstableCheckpointOnShutdown=true
		mongod --dbpath /data/db --shutdown
		rm /data/db/configured
		sync /data/db
	fi
	standalone
	member forget
	mongod --dbpath /data/db --shutdown
}

mkdir -p /data/db
! store restored || adopt
store adopted

if command -v openssl >/dev/null || [ -e /secrets/own.pem ]; then
	domain=$BERTH_NAMESPACE.berth
	sh /local/tls.sh /secrets/ca-seed "DNS:$NAME.$domain" "DNS:$NAME-rw.$domain" "DNS:m$BERTH_ALLOC_INDEX.$MEMBERS" "IP:$BERTH_IP_CLIENT" IP:127.0.0.1
	set -- --tlsMode allowTLS --tlsCertificateKeyFile /secrets/server.pem --tlsCAFile /secrets/ca.pem --tlsAllowConnectionsWithoutCertificates
else
	echo "TLS is off, because the image has no openssl." >&2
fi
certificate() { sha256sum /secrets/own.pem 2>/dev/null || true; }
loaded=$(certificate)

# By default the oplog grows to at least 990 MiB, which would fill a small volume.
quarter=$(($(stat -f -c '%b * %S' /data) / 4 / 1048576))
[ $quarter -ge 990 ] || set -- "$@" --oplogSize $quarter

until getent hosts "m$BERTH_ALLOC_INDEX.$MEMBERS" >/dev/null; do sleep 1; done # mongod finds itself by name
mongod --dbpath /data/db --bind_ip 0.0.0.0 --port "$BERTH_PORT_CLIENT" --nounixsocket --quiet "$@" \
	--replSet "$NAME" --keyFile /secrets/peer-key --maxConns "$MAX_CONNECTIONS" --wiredTigerCacheSizeGB "$cache" \
	--setParameter enableLocalhostAuthBypass=false --setParameter shutdownTimeoutMillisForSignaledShutdown=5000 &
server=$!

# A primary steps down when it receives SIGTERM.
stop() { ! kill "$server" 2>/dev/null || wait "$server" || true; }
trap 'stop; exit 0' TERM INT

pause() {
	sleep "$1" &
	wait $!
}

joined=
while kill -0 "$server" 2>/dev/null; do
	role=$(bash /local/role.bash 2>/dev/null) || role=starting
	if [ "$role" = unconfigured ] && [ -n "$joined" ]; then
		# A scale-down stops this member now. If the upgrade was interrupted, the member joins again.
		joined=
		pause 60
	elif [ "$role" = unconfigured ] || { [ "$role" != starting ] && ! is_current; }; then
		status=0 digest=$(passwords)
		member setup &
		wait $! || status=$?
		[ $status != 0 ] || { store adopted && echo "$digest" >/data/db/configured; }
		if [ $status = 3 ]; then
			echo "This member was removed from the replica set. Moving its data to /data/removed."
			stop
			rm -rf /data/removed
			mv /data/db /data/removed
			exec /bin/sh "$0"
		fi
	elif [ "$role" = primary ] || [ "$role" = secondary ]; then
		joined=1 renewed=$(certificate)
		[ "$renewed" = "$loaded" ] || ! member certificate || loaded=$renewed
		if [ -n "${BERTH_PORT_METRICS:-}" ] && ! kill -0 "${EXPORTER:-}" 2>/dev/null; then
			member metrics &
			export EXPORTER=$! # it outlives the exec above
		fi
	fi
	pause 3
done
exit 1
