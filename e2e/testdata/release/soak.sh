#!/usr/bin/env bash
# For an hour, or for $SOAK_MINUTES, tenants arrive, use the cluster's features and leave. Each has a new name, so that
# anything that a daemon keeps per object accumulates. Between tenants, the daemons must return to the same size.
# With SOAK_AT_LIMITS=1, the files that have limits are also filled, and checked separately.
# hosts: 3
# pack: redis
# shellcheck source=e2e/testdata/release/site.sh
. "$(dirname "$0")/site.sh"
# shellcheck source=e2e/testdata/release/limits.sh
. "$here/limits.sh"
admin_token=$BERTH_TOKEN

admin() { BERTH_TOKEN=$admin_token BERTH_NAMESPACE=default "$@"; }
at_limits() { [ -z "${SOAK_AT_LIMITS:-}" ] || "$@"; }

use_site() {
	local host
	deploy_site "$1"
	until_true prints serving berth logs site
	prints "$1" berth exec -task t site cat /data/id
	berth volume snapshot create site first
	site apply -var version=2 -wait 10m
	host=$(output_of host_of site)
	admin berth node drain -yes "$host"
	admin berth node eligibility -enable "$host"
	until_true serves "$1"
	berth backup create volume/site
	berth backup restore -to restored -pool local volume/site
	site delete -yes
	berth volume delete -purge -yes restored
	until_true berth var delete site
}

use_vm() {
	berth vm create vm -image guest -no-ssh-key -memory 128MiB -disk 128MiB
	berth vm stop -force vm
	berth vm snapshot create vm first
	berth vm delete -yes vm
}

# use_pack takes the hosts in turn. A host that pulled the pack's image only late in the run would seem to leak.
use_pack() {
	local host others=("h$((round % 3 + 1))" "h$(((round + 1) % 3 + 1))")
	for host in "${others[@]}"; do admin berth node eligibility -disable "$host"; done
	berth pack install redis cache -set size=128MiB
	for host in "${others[@]}"; do admin berth node eligibility -enable "$host"; done
	berth pack uninstall cache -delete-data -yes
}

tenant() {
	admin berth project create "$1"
	BERTH_TOKEN=$(admin berth project service-account create -n "$1" ci)
	export BERTH_NAMESPACE=$1
	use_site "$1"
	use_vm
	use_pack
	berth history
	berth usage
	admin berth system gc
	for id in $(berth recycle list | grep -oE '^[0-9a-f]{8}'); do berth recycle delete -yes "$id"; done
	for image in $(berth image list | awk '/^images/ { print $1 ":" $2 }'); do berth image delete "$image"; done
	until_true admin berth project delete "$1"
}

# sample_disk DIR measures a data directory. "records" have a retention or size limit of their own, and "disk" is all else.
# "state" also omits what would hide a slow leak: images, rotated logs and OVSDB's journals. "ovsdb" is the rows in those.
sample_disk() {
	{ find "$1" -xdev -printf '%k %P\n' 2>/dev/null || true; } | awk -v omit="${SOAK_AT_LIMITS:+$bounded}" '
		omit && $2 ~ omit { next }
		$2 ~ /^server\/(raft|audit|history|usage)/ { records += $1; next }
		{ disk += $1 }
		$2 !~ /^(server\/)?ovn\/.*\.(db|log)|^containerd\/(root|containerd\.log)|images\// { state += $1 }
		END { printf "records-MiB %d\ndisk-MiB %d\nstate-KiB %d\n", records / 1024, disk / 1024, state }'
	if [ -d "$1/server" ]; then
		ovsdb-client --no-leader-only backup "unix:$1/server/ovn/northbound.sock" OVN_Northbound
		ovsdb-client --no-leader-only backup "unix:$1/server/ovn/southbound.sock" OVN_Southbound
	else
		ovsdb-client backup "unix:$1/ovn/db.sock"
	fi | wc -c | awk '{ print "ovsdb-KiB", int($1 / 1024) }'
}

# sample prints "DAEMON MEASURE VALUE" for all daemons. The agents' state is added up, because it follows the placement.
sample() {
	local host role pid
	rm -rf "$LAB/bundle"
	mkdir "$LAB/bundle"
	(cd "$LAB/bundle" && admin berth operator debug >/dev/null && tar -xf ./*.tar.gz)
	for host in $lab_hosts; do
		for role in server agent; do
			pid=$(<"$LAB/$host/$role.pid")
			{
				cloudlab on "$host" cat "/proc/$pid/status" | awk '$1 == "RssAnon:" { print "memory-MiB", int($2 / 1024) }'
				echo "descriptors $(cloudlab on "$host" ls "/proc/$pid/fd" | wc -l)"
				find "$LAB/bundle" -path "*/${role}s/$host/goroutines*" -exec head -n 1 {} + | awk '{ print "goroutines", $NF }' | grep .
				sample_disk "$LAB/$host/$role"
			} | sed "s/^/$host-$role /"
		done
	done | awk '/-agent state-/ { state += $3; next } { print } END { print "agents state-KiB", state }'
}

# compare prints each measure's lowest value in each third of the run. It fails if the last exceeds the second by 10% and 5 units.
# The state gets 256 KiB instead, because it includes the caches of the last minutes' tenants.
compare() {
	awk -v rounds="$1" '
		{ key = $2 " " $3; keys[key]; third = int(3 * ($1 - 1) / rounds); if (!((key, third) in low) || $4 < low[key, third]) low[key, third] = $4 }
		END {
			for (key in keys) {
				failed += grows = key !~ /records/ && low[key, 2] > 1.1 * low[key, 1] + (key ~ /state/ ? 256 : 5)
				printf "%-24s %6d %6d %6d%s\n", key, low[key, 0], low[key, 1], low[key, 2], grows ? "  grows" : ""
			}
			exit failed > 0
		}' "$LAB/samples" | sort
}

set_up
berth image import guest "$BERTH_TEST_INPUTS/vm.img"
mkdir "$LAB/www"
touch "$LAB/www/heartbeat"
busybox httpd -p 192.0.2.254:8080 -h "$LAB/www"
berth apply -f "$here/soak.hcl"
at_limits start_filling
end=$((SECONDS + 60 * ${SOAK_MINUTES:-60}))
for ((round = 1; round <= 3 || SECONDS < end; round++)); do
	say "Tenant $round"
	at_limits pad
	tenant "tenant-$round"
	at_limits admin sample_limits
	sample | sed "s/^/$round /" >>"$LAB/samples"
	(cd "$LAB" && { du -akx -d 3 h?/agent 2>/dev/null || true; }) >"$LAB/sizes-$round"
done
say "The largest growth in the agents' data directories in the second half, in KiB"
awk 'NR == FNR { before[$2] = $1; next } { print $1 - before[$2], $2 }' "$LAB/sizes-$((round / 2))" "$LAB/sizes-$((round - 1))" | sort -nr | sed -n 1,40p
status=0
at_limits check_sizes || status=1
at_limits admin check_writes || status=1
say 'The lowest values in each third of the run'
compare $((round - 1)) || status=1
exit $status
