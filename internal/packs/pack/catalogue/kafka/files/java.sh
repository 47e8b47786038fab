#!/bin/sh
# java.sh CLASS [ARGUMENT...] runs a class of the pack or of Kafka. The default options suit short programs.
# shellcheck disable=SC2086 # JVM is a list
exec java ${JVM:--Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1} -XX:+ExitOnOutOfMemoryError -XX:-UsePerfData \
	-Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=0 \
	-Dorg.slf4j.simpleLogger.defaultLogLevel="${LOG:-error}" -Dorg.slf4j.simpleLogger.showShortLogName=true \
	-Dorg.slf4j.simpleLogger.showDateTime=true -Dorg.slf4j.simpleLogger.dateTimeFormat="yyyy-MM-dd'T'HH:mm:ss.SSSX" \
	-cp '/tmp/classes:/opt/maven/*' "$@"
