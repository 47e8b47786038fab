#!/bin/sh
set -eu
umask 077
rm -f /secrets/password.used
zone=$BERTH_NAMESPACE.berth
KEYSTORE_PASSWORD=member sh /local/tls.sh /secrets/ca-seed "DNS:$BERTH_JOB_NAME.$zone" "DNS:$BERTH_JOB_NAME-stomp.$zone" \
	"DNS:m$BERTH_ALLOC_INDEX.$DOMAIN" "IP:$BERTH_IP_TLS" IP:127.0.0.1
until ls /data/activemq/kahadb/db-*.log >/dev/null 2>&1 || sh /local/store.sh may-add; do sleep 1; done

heap=$((BERTH_MEMORY_MIB / 2))
[ $heap -ge 512 ] || set -- -XX:+UseSerialGC -XX:TieredStopAtLevel=1
# A broker's name moves with it, and does not resolve while it is down.
printf 'networkaddress.cache.ttl=1\nnetworkaddress.cache.negative.ttl=0\n' >/tmp/java.security
exec java "-Xmx${heap}m" "$@" -XX:+ExitOnOutOfMemoryError -XX:-UsePerfData -Djava.security.properties=/tmp/java.security \
	-Dactivemq.home=/usr/share/activemq -Dactivemq.base=/tmp -Dactivemq.conf=/local -Dactivemq.data=/data/activemq \
	-cp '/local:/usr/share/activemq/lib/*:/usr/share/activemq/lib/optional/*' /local/Member.java
