#!/bin/sh
set -eu
echo "$UNIT" >>/data/starts
sync /data/starts
trap exit TERM
sleep infinity &
wait $!
