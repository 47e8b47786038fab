#!/bin/sh
# Runs Memcached with its cache in shared memory. A clean stop saves the cache to the volume for the next start.
set -eu
umask 077
domain=$BERTH_NAMESPACE.berth
sh /local/tls.sh /secrets/ca-seed "DNS:$BERTH_JOB_NAME.$domain" "DNS:m$BERTH_ALLOC_INDEX.$BERTH_JOB_NAME-members.$domain" "IP:$BERTH_IP_TLS" IP:127.0.0.1
printf 'app:%s\n' "$(cat /secrets/password)" >/secrets/users
sh /local/metrics.sh memcached 'sh /local/stats.sh' &

# The saved cache is used once: after a crash it would bring back values that have changed since.
if [ -e /data/cache.meta ]; then
	cp --sparse=always /data/cache /data/cache.meta /dev/shm || rm -f /dev/shm/cache*
	sleep 1 # Memcached discards a cache that was saved in the same second
fi
rm -f /data/cache.meta /data/cache
sync /data

save() {
	kill -USR1 "$server"
	wait "$server" || true
	if ! { cp --sparse=always /dev/shm/cache /data && sync /data/cache && cp /dev/shm/cache.meta /data; }; then
		echo "Cannot save the cache, so the member will start empty. Check that size exceeds memory." >&2
		rm -f /data/cache.meta /data/cache
	fi
	exit 0
}

memcached --listen "notls:0.0.0.0:$BERTH_PORT_CLIENT,0.0.0.0:$BERTH_PORT_TLS" --auth-file /secrets/users \
	--enable-ssl --extended ssl_chain_cert=/secrets/server.pem,ssl_key=/secrets/server.pem \
	--memory-limit "$CACHE_MIB" --memory-file /dev/shm/cache --conn-limit "$MAX_CONNECTIONS" &
server=$!
trap save TERM INT
wait "$server"
