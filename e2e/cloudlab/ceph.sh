# Functions for the scripts that test the Ceph cluster that Berth runs.
# shellcheck shell=bash
# shellcheck source=e2e/cloudlab/storage.sh
. "$(dirname "${BASH_SOURCE[0]}")/storage.sh"

# original PROGRAM prints the path of a program outside the lab, and prefix_of the directory with its bin and lib.
original() { realpath "$(PATH=${PATH#"$LAB/bin:"} command -v "$1")"; }
prefix_of() { dirname "$(dirname "$(original "$1")")"; }

# use_gateway PROGRAM makes the agents run this radosgw. One that was only unpacked cannot find its library.
use_gateway() {
	printf '#!/bin/sh\nLD_LIBRARY_PATH=%s exec %s "$@"\n' "$(prefix_of radosgw)/lib/$(uname -m)-linux-gnu" "$1" >"$LAB/bin/radosgw"
	chmod +x "$LAB/bin/radosgw"
}

# admin HOST PROGRAM ARG... runs one of Ceph's programs with a host's configuration.
admin() { timeout 300 "$2" -c "$LAB/$1/agent/ceph/ceph.conf" "${@:3}"; }

# refused REGEXP COMMAND... fails unless the command fails with a matching message.
refused() {
	local out
	! out=$("${@:2}" 2>&1) || fail "${*:2} succeeded: $out"
	grep -E -- "$1" <<<"$out" || fail "${*:2} printed: $out"
}

# bucket_item BUCKET ITEM prints an item of a bucket's variable.
bucket_item() { berth var get -key "$2" "buckets/$1"; }

# s3_login BUCKET FILE writes a configuration of s3cmd with a bucket's endpoint and keys.
s3_login() {
	local endpoint
	endpoint=$(bucket_item "$1" endpoint)
	printf '%s\n' '[default]' "host_base = ${endpoint#http://}" "host_bucket = ${endpoint#http://}" 'use_https = False' \
		"access_key = $(bucket_item "$1" access_key)" "secret_key = $(bucket_item "$1" secret_key)" >"$LAB/$2.s3cfg"
}

# s3 FILE ARG... runs s3cmd with a configuration from s3_login.
s3() { env -u http_proxy -u https_proxy timeout 300 s3cmd -c "$LAB/$1.s3cfg" --no-progress "${@:2}"; }

# metrics prints the metrics of all servers that respond.
metrics() {
	for n in $(seq "${CLOUDLAB_HOSTS:-3}"); do
		curl -sS --noproxy '*' --max-time 60 --cacert "$BERTH_CACERT" -H "Authorization: Bearer $BERTH_TOKEN" "https://192.0.2.$n:7460/v1/metrics" || true
	done
}
