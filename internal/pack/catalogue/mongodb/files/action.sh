#!/bin/sh
# Runs an action or a check in a member.
set -eu

case $1 in
is-ready) test -e /data/db/configured && bash /local/role.bash | grep -x -e primary -e secondary ;;
is-primary) bash /local/role.bash | grep -x primary ;;
status) ACTION=status exec mongosh --nodb --quiet --norc /local/member.js ;;
shrink) [ "$2" -ge "$(cat /local/replicas)" ] || ACTION=shrink COUNT=$2 exec mongosh --nodb --quiet --norc /local/member.js ;;
esac
