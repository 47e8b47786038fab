#!/bin/sh
# Writes the web configuration of Prometheus or Alertmanager.
set -eu
hash=$(htpasswd -niB admin </secrets/password)
printf 'basic_auth_users: {admin: "%s"}\n' "${hash#admin:}" >/secrets/web.yml
[ "$SCHEME" = https ] || exit 0
name=$BERTH_JOB_NAME.$BERTH_NAMESPACE.berth
sh /local/tls.sh /secrets/ca-seed "DNS:$name" "DNS:m$BERTH_ALLOC_INDEX.$name" "IP:$BERTH_IP_HTTP" IP:127.0.0.1
echo 'tls_server_config: {cert_file: /secrets/server.pem, key_file: /secrets/server.pem}' >>/secrets/web.yml
