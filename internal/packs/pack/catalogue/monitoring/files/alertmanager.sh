#!/bin/sh
set -eu
sh /local/web.sh
set -- --cluster.listen-address ""
if [ -n "$MEMBERS" ]; then
	listen=$BERTH_ADDR_GOSSIP
	[ -z "${BERTH_ALLOC_IP:-}" ] || listen=:$BERTH_PORT_GOSSIP # a network of its own may lack the advertised address
	set -- --cluster.listen-address "$listen" --cluster.advertise-address "$BERTH_ADDR_GOSSIP" --cluster.peer "$MEMBERS:$BERTH_PORT_GOSSIP"
fi
exec prometheus-alertmanager --config.file /secrets/alertmanager.yml --web.config.file /secrets/web.yml --web.listen-address ":$BERTH_PORT_HTTP" \
	--storage.path /data "$@"
