#!/bin/sh
# check.sh PATH reports whether the application is ready. It starts no JVM.
set -eu
below() {
	status=$(curl --silent --show-error --noproxy '*' --output /dev/null --write-out '%{http_code}' "http://127.0.0.1:$PORT$2")
	echo "$2: status $status"
	[ "$status" -lt "$1" ]
}
# Tomcat returns 404 for a WAR that has failed to start.
[ ! -e /tmp/tomcat/conf/server.xml ] || below 400 /.berth/deployed
if [ -n "$1" ]; then below 400 "$1"; else below 500 /; fi
