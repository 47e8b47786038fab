#!/bin/sh
set -eu
hash=$(htpasswd -niB admin </secrets/password)
printf 'basic_auth_users: {admin: "%s"}\n' "${hash#admin:}" >/secrets/web.yml
volume=$(df --output=size --block-size=1M /data | tail -n 1)
exec prometheus --config.file /local/prometheus.yml --web.config.file /secrets/web.yml --web.listen-address ":$BERTH_PORT_HTTP" \
	--storage.tsdb.path /data/tsdb --storage.tsdb.retention.time "$RETENTION" --storage.tsdb.retention.size "$((volume * 7 / 10))MB"
