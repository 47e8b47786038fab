#!/bin/sh
# Starts a member. Debian's Java runtime includes the compiler.
set -eu
umask 077
[ -p /secrets/actions ] || mkfifo /secrets/actions
rm -f /secrets/applied
sh /local/tls.sh /secrets/admin-password "DNS:m$BERTH_ALLOC_INDEX.$DOMAIN" "DNS:$SERVICE" "IP:$BERTH_IP_CLIENT" DNS:localhost
sh /local/java.sh com.sun.tools.javac.Main -proc:none -d /tmp/classes /local/*.java

heap=$((BERTH_MEMORY_MIB / 3))
[ $heap -le 6144 ] || heap=6144
JVM="-Xmx${heap}m -XX:+UseG1GC -XX:MaxGCPauseMillis=20"
[ $heap -ge 512 ] || JVM="-Xmx${heap}m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
JVM=$JVM LOG=warn exec sh /local/java.sh Member
