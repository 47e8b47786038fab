#!/bin/sh
# Runs an action or a check in a member.
set -eu
# shellcheck source=/dev/null
. /local/lib.sh

case $1 in
uses) store is "$2" && is_current ;;
is-ready) store usable && test -e /data/db/configured && bash /local/role.bash | grep -x -e primary -e secondary ;;
is-primary) bash /local/role.bash | grep -x primary ;;
status) member status ;;
shrink) [ "$2" -ge "$(cat /local/replicas)" ] || COUNT=$2 member shrink ;;
esac
