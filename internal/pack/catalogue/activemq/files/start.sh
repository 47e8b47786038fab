#!/bin/sh
set -eu
heap=$((BERTH_MEMORY_MIB / 2))
[ $heap -ge 512 ] || set -- -XX:+UseSerialGC -XX:TieredStopAtLevel=1
# A broker's name moves with it, and does not resolve while it is down.
printf 'networkaddress.cache.ttl=1\nnetworkaddress.cache.negative.ttl=0\n' >/tmp/java.security
exec java "-Xmx${heap}m" "$@" -XX:+ExitOnOutOfMemoryError -XX:-UsePerfData -Djava.security.properties=/tmp/java.security \
	-Dactivemq.home=/usr/share/activemq -Dactivemq.base=/tmp -Dactivemq.conf=/local -Dactivemq.data=/data/activemq \
	-jar /usr/share/activemq/bin/activemq.jar start xbean:file:/local/activemq.xml
