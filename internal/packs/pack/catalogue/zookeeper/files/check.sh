#!/bin/bash
# check.sh MODES succeeds if this member votes and is in one of the modes. It starts no JVM.
set -e
sh /local/store.sh usable
[[ -e /tmp/voting ]] || { echo "joining the ensemble" && exit 1; }
exec 3<>"/dev/tcp/127.0.0.1/$BERTH_PORT_CLIENT"
printf srvr >&3
mode="no quorum"
while read -r key value; do
	[[ $key != Mode: ]] || mode=$value
done <&3
echo "$mode"
[[ $mode =~ ^($1)$ ]]
