#!/bin/sh
# Runs amtool against this member.
set -eu
echo 'basic_auth: {username: admin, password_file: /secrets/password}' >/secrets/amtool.yml
[ "$SCHEME" = http ] || echo 'tls_config: {ca_file: /secrets/ca.pem}' >>/secrets/amtool.yml
exec amtool --alertmanager.url "$SCHEME://127.0.0.1:$BERTH_PORT_HTTP" --http.config.file /secrets/amtool.yml "$@"
