#!/bin/sh
set -eu
mkdir -p /local/www
printf '%s\n' "$GREETING" >/local/www/index.html
trap exit TERM
busybox httpd -f -p "$BERTH_PORT_HTTP" -h /local/www -c /secrets/httpd.conf &
wait $!
