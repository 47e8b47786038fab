# Functions for the scripts that use Ceph in a cloudlab.
# shellcheck shell=bash
# shellcheck source=e2e/cloudlab/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
examples=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../examples/storage")

# start_ceph STORAGELAB starts Ceph on the underlay, outside the hosts, and declares the pool "ceph".
start_ceph() {
	local monitor key
	mkdir "$LAB/ceph"
	read -r monitor key < <("$1" ceph "$LAB/ceph" 192.0.2.254) || fail 'Ceph did not start'
	berth var put ceph key="$key"
	show berth apply -f "$examples/ceph.hcl" -var monitor="$monitor"
}

# add_disk HOST NAME gives a host an empty disk.
add_disk() { truncate -s 10G "$LAB/$1/disks/$2"; }

# storage FIELD prints a field of the status of the Ceph cluster that Berth runs.
storage() { berth storage status -t "{{.$1}}"; }

# disks_up COUNT succeeds if that many disks are up, and every block has all of its copies.
disks_up() {
	local status
	status=$(berth storage status -json)
	[ "$(grep -c '"state": *"up"' <<<"$status")" -eq "$1" ] && ! grep -E '\((PG|OSD)_|\(MON_DOWN' <<<"$status" && grep -E '"health": *"(healthy|degraded)"' <<<"$status"
}

# avoid HOST makes the CLI use the other hosts' servers.
avoid() {
	BERTH_ADDR=$(for n in 1 2 3; do [ "h$n" = "$1" ] || echo "192.0.2.$n:7461"; done | paste -sd,)
	export BERTH_ADDR
}

# output HOST TASK prints the output of a task's allocations from the host's disk, so it needs no network.
# HOST may be a pattern.
# shellcheck disable=SC2086
output() { cat "$LAB"/$1/agent/allocs/*/logs/"$2".stdout.* 2>/dev/null | tr -d '\r' || true; }

# records HOST TASK WORD prints the records that a task has reported as "WORD NUMBER WRITER".
records() { output "$1" "$2" | awk -v word="$3" '$1 == word { print $2, $3 }'; }

# has_acknowledged HOST TASK COUNT succeeds if a task has acknowledged at least COUNT records.
has_acknowledged() { [ "$(records "$1" "$2" acknowledged | wc -l)" -ge "$3" ]; }

# none_lost NAME ACKNOWLEDGED STORED fails unless each line of the first file is in the second.
none_lost() {
	local lost
	[ -s "$2" ] || fail "$1 has acknowledged nothing"
	lost=$(comm -23 <(sort "$2") <(sort "$3"))
	[ -z "$lost" ] || fail "$1 has lost acknowledged records: $lost"
	note "$1: $(wc -l <"$2") records acknowledged, 0 lost"
}

# one_writer VOLUME succeeds if one allocation has the volume open, and all fences have been lifted.
one_writer() { [ "$(berth volume status -t '{{len .state.writers}}' "$1")" = 1 ]; }

# released HOST succeeds if a host runs no VM and has no volume attached. Mounts outside its /run are inherited.
released() { omits '^qemu-' cloudlab on "$1" ps -eo comm= && omits '^/dev/loop[0-9]* /run/' cloudlab on "$1" cat /proc/mounts; }
