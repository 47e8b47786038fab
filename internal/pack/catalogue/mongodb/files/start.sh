#!/bin/sh
# Runs mongod, and member.js whenever the member is not part of the replica set.
set -eu

until getent hosts "m$BERTH_ALLOC_INDEX.$MEMBERS" >/dev/null; do sleep 1; done # mongod finds itself by name
mkdir -p /data/db
mongod --dbpath /data/db --bind_ip 0.0.0.0 --port "$BERTH_PORT_CLIENT" --nounixsocket --quiet \
	--replSet "$NAME" --keyFile /secrets/peer-key --maxConns "$MAX_CONNECTIONS" \
	--wiredTigerCacheSizeGB "$(awk -v mib="$MEMORY_MIB" 'BEGIN { gib = (mib / 1024 - 1) / 2; print (gib < 0.25 ? 0.25 : gib) }')" \
	--setParameter shutdownTimeoutMillisForSignaledShutdown=5000 &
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
	elif [ "$role" = unconfigured ] || { [ "$role" != starting ] && [ ! -e /data/db/configured ]; }; then
		status=0
		ACTION=setup mongosh --nodb --quiet --norc /local/member.js || status=$?
		[ $status != 0 ] || touch /data/db/configured
		if [ $status = 3 ]; then
			echo "This member was removed from the replica set. Moving its data to /data/removed."
			stop
			rm -rf /data/removed
			mv /data/db /data/removed
			exec /bin/sh "$0"
		fi
	elif [ "$role" = primary ] || [ "$role" = secondary ]; then
		joined=1
	fi
	pause 3
done
exit 1
