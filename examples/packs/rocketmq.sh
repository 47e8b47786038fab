#!/bin/sh
# Installs RocketMQ unless it exists, creates a topic, and runs Greetings.java, which sends and reads two messages.
# Usage: rocketmq.sh [NAME]    The default name is queue. Remove it with: berth pack uninstall NAME -delete-data
set -eu
name=${1:-queue}
berth pack status "$name" >/dev/null 2>&1 || berth pack install rocketmq "$name"
berth pack run "$name" topics | grep -q '^greetings ' || berth pack run "$name" create-topic name=greetings queues=1

# Each member has Java, the client library and the password.
member=$(berth service status -t '{{(index .instances 0).alloc_id}}' "$name")
# shellcheck disable=SC2016 # expanded in the member
berth alloc exec -t=false "$member" -- sh -c 'cat >/tmp/Greetings.java &&
	exec sh /local/java.sh /tmp/Greetings.java "localhost:$BERTH_PORT_CLIENT" /secrets/password' <"$(dirname "$0")/Greetings.java"
