#!/bin/sh
# Starts a member. Debian's Java runtime includes the compiler.
set -eu
umask 077
[ -p /secrets/actions ] || mkfifo /secrets/actions
rm -f /secrets/applied /tmp/librocksdbjni*
zone=$BERTH_NAMESPACE.berth
sh /local/tls.sh /secrets/ca-seed "DNS:m$BERTH_ALLOC_INDEX.$DOMAIN" "DNS:$BERTH_JOB_NAME.$zone" "DNS:$BERTH_JOB_NAME-master.$zone" "IP:$BERTH_IP_CLIENT"
sh /local/java.sh com.sun.tools.javac.Main -proc:none -d /tmp/classes /local/*.java

if [ -e /data/complete ] && sh /local/store.sh restored; then
	# The roles and addresses are those of the original. A recovery as after a crash indexes the messages that a slave had not confirmed.
	rm -rf /data/controller /data/store/brokerIdentity* /data/store/epochFileCheckpoint*
	touch /data/store/abort
fi

heap=$((BERTH_MEMORY_MIB / 3))
[ $heap -le 6144 ] || heap=6144
JVM="-Xmx${heap}m -XX:+UseG1GC"
if [ $heap -lt 512 ]; then # a small member saves CPU at the cost of latency
	JVM="-Xmx${heap}m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
	echo 30000000 >/proc/self/timerslack_ns # many threads poll
fi
JVM=$JVM LOG=warn exec sh /local/java.sh Member
