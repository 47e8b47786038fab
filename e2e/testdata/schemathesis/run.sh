#!/bin/bash
# run.sh DIR [FLAGS...]: the body of TestSchemathesis. The flags go to schemathesis.
#
# Generated requests include jobs, paths, URLs and operator calls. The server therefore has no agent, runs as
# the user nobody in a root file system that holds only its binary, and can reach only its own loopback.
set -euo pipefail
if [ -z "${BERTH_ISOLATED:-}" ]; then
	BERTH_ISOLATED=1 exec unshare --net --pid --ipc --mount-proc --kill-child bash "$0" "$@"
fi
here=$(realpath "$(dirname "$0")") work=$(realpath "$1")
jail=$work/root
unset "${!BERTH_@}"
export BERTH_LOGIN_FILE=$work/login.json NO_PROXY=127.0.0.1 NO_COLOR=1

ip link set lo up
mkdir -p "$jail"
mount -t tmpfs -o size=2g,mode=755 jail "$jail"
mkdir "$jail"/{dev,proc}
install -d -o 65534 "$jail"/{data,tmp}
install -t "$jail" "$(command -v berth)" "$(command -v berthd)" "$(command -v berth-tools)"
touch "$jail/dev/null"
mount --bind /dev/null "$jail/dev/null"
jailed() {
	env -i HOME=/data "$(command -v unshare)" --pid --kill-child --root="$jail" --mount-proc --setuid 65534 --setgid 65534 /berth "$@"
}
jailed cluster init -name s -config-dir /data/config -data-dir /data/state -bind 127.0.0.1 >/dev/null
jailed server -config /data/config >"$work/server.log" 2>&1 &

cd "$work"
cp "$jail/data/.config/berth/login.json" "$jail/data/config/cluster-ca.pem" .
api=https://127.0.0.1:7460
curl -fs --cacert cluster-ca.pem --retry 120 --retry-delay 1 --retry-all-errors -o /dev/null $api/v1/health || { cat server.log && exit 1; }
berth apply -detach -f "$here/objects.hcl"

status=0
SCHEMATHESIS_HOOKS=$here/hooks.py PYTHONDONTWRITEBYTECODE=1 schemathesis --config-file "$here/schemathesis.toml" \
	run $api/v1/openapi.json --tls-verify cluster-ca.pem --header "Authorization: Bearer $(grep -o 'berth_[0-9a-f_]*' login.json)" "${@:2}" || status=$?
if grep -iE -A 3 'panic(ked|:)' server.log; then status=1; fi
berth job status >/dev/null # the server and the token still work
exit $status
