#!/bin/sh
set -eu
[ -d /data/tsdb ] || until sh /local/store.sh may-add; do sleep 2; done
sh /local/store.sh adopted
sh /local/web.sh
volume=$(df --output=size --block-size=1M /data | tail -n 1)
exec prometheus --config.file /local/prometheus.yml --web.config.file /secrets/web.yml --web.listen-address ":$BERTH_PORT_HTTP" \
	--storage.tsdb.path /data/tsdb --storage.tsdb.retention.time "$RETENTION" --storage.tsdb.retention.size "$((volume * 7 / 10))MB"
