#!/bin/sh
# Runs amtool against this member. Its configuration file keeps the password out of the arguments.
set -eu
export HOME=/secrets
mkdir -p /secrets/.config/amtool
echo "alertmanager.url: http://admin:$(cat /secrets/password)@127.0.0.1:$BERTH_PORT_HTTP" >/secrets/.config/amtool/config.yml
exec amtool "$@"
