#!/bin/sh
# java.sh CLASS [ARGUMENT...] runs a class of the pack or of RocketMQ. The default options suit short programs.
# Members sign their requests. They cannot verify each other's certificates, because those may be the user's own.
mode=disabled
[ "$TLS" = false ] || mode=enforcing
# shellcheck disable=SC2086 # JVM is a list
exec java ${JVM:--Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1} -XX:+ExitOnOutOfMemoryError -XX:-UsePerfData \
	--add-opens java.base/java.lang=ALL-UNNAMED --add-opens java.base/java.nio=ALL-UNNAMED --add-opens java.base/jdk.internal.misc=ALL-UNNAMED \
	--add-opens java.base/jdk.internal.ref=ALL-UNNAMED --add-opens java.base/sun.nio.ch=ALL-UNNAMED \
	-Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=0 -Duser.home=/tmp -Drocketmq.home.dir=/tmp \
	-Drmq.logback.configurationFile=/local/logback.xml -Dlevel="${LOG:-off}" \
	-Dtls.enable="$TLS" -Dtls.server.mode=$mode -Dtls.test.mode.enable=false -Dtls.server.need.client.auth=none \
	-Dtls.server.certPath=/secrets/clients.pem -Dtls.server.keyPath=/secrets/clients.pem \
	-Dtls.client.authServer=false \
	-cp '/tmp/classes:/opt/maven/*' "$@"
