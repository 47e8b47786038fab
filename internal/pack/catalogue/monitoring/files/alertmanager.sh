#!/bin/sh
set -eu
hash=$(htpasswd -niB admin </secrets/password)
printf 'basic_auth_users: {admin: "%s"}\n' "${hash#admin:}" >/secrets/web.yml
set -- --cluster.listen-address ""
if [ -n "$MEMBERS" ]; then
	set -- --cluster.listen-address "$BERTH_ADDR_GOSSIP" --cluster.advertise-address "$BERTH_ADDR_GOSSIP" --cluster.peer "$MEMBERS:$BERTH_PORT_GOSSIP"
fi
exec prometheus-alertmanager --config.file /secrets/alertmanager.yml --web.config.file /secrets/web.yml --web.listen-address ":$BERTH_PORT_HTTP" \
	--storage.path /data "$@"
