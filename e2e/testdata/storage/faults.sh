#!/usr/bin/env bash
# Injects faults into the host of a volume's writer. No acknowledged record may be lost, and writers may not overlap.
# Usage: cloudlab run faults.sh BUSYBOX_IMAGE STORAGELAB SEED ROUNDS
# shellcheck source=e2e/cloudlab/storage.sh
. "$(dirname "$0")/../../cloudlab/storage.sh"
RANDOM=$3
LIMIT=600

# routes add|delete HOST separates a host from the other hosts, but not from Ceph. Only the fence stops its writer.
routes() { for n in 1 2 3; do [ "h$n" = "$2" ] || cloudlab on "$2" ip route "$1" blackhole "192.0.2.$n"; done; }
inject() { if [ "$1" = isolate ]; then routes add "$2"; else cloudlab "$@"; fi; }
repair() {
	case $1 in
	poweroff) cloudlab poweron "$2" ;;
	pause) cloudlab resume "$2" ;;
	cut) cloudlab heal "$2" ;;
	isolate) routes delete "$2" ;;
	esac
}

# progress HOST waits for more acknowledgments.
progress() { until_true has_acknowledged "$1" writer $(($(records "$1" writer acknowledged | wc -l) + 5)); }
# collect keeps the acknowledgments, because an agent may delete the logs of old allocations.
collect() { output 'h?' writer | sort -u -o "$LAB/output" - "$LAB/output"; }
# settled succeeds if the cluster is whole, and only the writer's host has the volume.
settled() {
	prints '^xxx$' berth node status -t '{{range .}}{{if eq .status "ready"}}x{{end}}{{end}}' &&
		prints '^xxx$' berth operator raft list -t '{{range .peers}}{{if .voter}}x{{end}}{{end}}' &&
		one_writer records &&
		[ "$(for h in h1 h2 h3; do released $h >/dev/null || echo $h; done)" = "$(writer_host)" ]
}
writer_host() { berth alloc status -filter 'status == "running"' -t '{{range .}}{{.node_name}}{{end}}' | grep -x 'h[123]'; }

check() {
	collect
	awk '{ print $2, $3 }' "$LAB/output" >"$LAB/acknowledged"
	output_of berth exec writer cat /data/records >"$LAB/stored"
	none_lost 'the volume' "$LAB/acknowledged" "$LAB/stored"
	awk '$1 != NR { print "line " NR ": " $0; exit 1 }' "$LAB/stored" || fail 'the records are not consecutive'
	sort -k4,4n -k2,2n "$LAB/output" | awk '
		$2 <= number || $3 != writer && seen[$3]++ { print; exit 1 }
		{ number = $2; writer = $3 }' || fail 'a writer went on after its successor had begun'
}

start_ceph "$2"
berth apply -f "$(dirname "$0")/writer.hcl" -var image="oci-archive:$1" -wait 10m
touch "$LAB/output"
progress 'h?'

# Each fault occurs once, in random order, until another host has taken over. Later faults end at a
# random time, which may be before, during or after the fence.
all=(poweroff pause cut isolate) unused=("${all[@]}")
for round in $(seq "$4"); do
	delay=$((RANDOM % 3)).$((RANDOM % 10)) duration=
	if [ ${#unused[@]} -gt 0 ]; then
		i=$((RANDOM % ${#unused[@]}))
		fault=${unused[i]} unused=("${unused[@]:0:i}" "${unused[@]:i+1}")
	else
		fault=${all[RANDOM % ${#all[@]}]} duration=$((RANDOM % 45))
	fi
	host=$(output_of writer_host)
	say "Seed $3, round $round: $fault $host${duration:+ for $duration s}"
	avoid "$host"
	sleep "$delay"
	inject "$fault" "$host"
	if [ -n "$duration" ]; then sleep "$duration"; else progress "h[!${host#h}]"; fi
	collect
	note "repairing at $((SECONDS - began)) s"
	repair "$fault" "$host"
	until_true settled
	progress 'h?'
	check
done
say Done
