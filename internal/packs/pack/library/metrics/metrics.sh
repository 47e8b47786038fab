#!/bin/sh
# Usage: metrics.sh PREFIX COMMAND
#
# Serves metrics for Prometheus on the port "metrics". Each request runs the shell command, and its lines
# "NAME NUMBER" become the metrics PREFIX_name. Without any, the status is 503. The image needs socat.
set -eu
if [ $# -gt 0 ]; then
	METRICS_PREFIX=$1 METRICS_COMMAND=$2 exec socat -T 15 -t 15 "TCP4-LISTEN:$BERTH_PORT_METRICS,fork,reuseaddr,max-children=4" "EXEC:sh $0"
fi
timeout 5 prlimit --as=50000000 sed -n '/^\r\?$/q' # skips the request, whose size must not exhaust the member's memory
body=$(timeout 10 sh -c "$METRICS_COMMAND" </dev/null | tr -d '\r' | awk -v prefix="$METRICS_PREFIX" '
	NF == 2 && $1 ~ /^[A-Za-z0-9_]+$/ && $2 ~ /^-?[0-9]+(\.[0-9]+)?$/ { print prefix "_" tolower($1), $2 }')
status='200 OK'
[ -n "$body" ] || status='503 Service Unavailable'
printf 'HTTP/1.0 %s\r\nContent-Type: text/plain; version=0.0.4\r\n\r\n%s\n' "$status" "$body"
