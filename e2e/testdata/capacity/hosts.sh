#!/usr/bin/env bash
# Usage: hosts.sh VM-IMAGE
# The failure check and the simulation agree on VMs with shared and local disks, and on the servers' quorum.
# shellcheck source=e2e/cloudlab/lib.sh
. "$(dirname "$0")/../../cloudlab/lib.sh"

# exits STATUS REGEXP COMMAND... fails unless the command ends with that status, and its output matches.
exits() {
	local out status=0
	out=$("${@:3}" 2>&1) || status=$?
	printf '$ %s\n%s\n' "${*:3}" "$out"
	[ $status = "$1" ] || fail "exit status $status instead of $1"
	grep -Eq -- "$2" <<<"$out" || fail "no match for $2"
}

mkdir "$LAB/shared"
echo '{"name": "shared"}' >"$LAB/shared/berth-storage.json"
printf 'storage_pool "shared" {\n  filesystem {\n    type = "mounted"\n    source = "%s"\n  }\n}\n' "$LAB/shared" | berth apply -f -
berth image import guest "$1"
create() { berth vm create "$1" -image guest -memory 128MiB -disk 64MiB -pool "$2" -no-ssh-key; }

say 'A VM in a shared pool can leave its host'
create roaming shared
host=$(berth vm status -t '{{.host}}' roaming)
exits 0 '^h1, h2, h3 +everything restarts elsewhere$' berth capacity
exits 0 '^Room for [0-9]+ more VMs of 1 vCPU, 128 MiB' berth capacity -cpus 1 -memory 128MiB -pool shared
exits 0 '^roaming +vm +displaced' berth sim whatif -live -drain "$host"
exits 0 '^roaming +vm +displaced' berth sim whatif -live -remove-nodes "$host"

say 'Two hosts take the quorum with them, also in a snapshot'
exits 2 'lost: the servers lose their quorum' berth sim whatif -live -remove-nodes h1,h2
berth operator snapshot save "$LAB/state.snap"
exits 2 'lost: the servers lose their quorum' berth sim whatif -snapshot "$LAB/state.snap" -remove-nodes h1,h2

say 'A local disk is lost, whether or not its VM runs, and is no problem'
create homebound local
host=$(berth vm status -t '{{.host}}' homebound)
exits 2 "^$host +vm default/homebound cannot restart" berth capacity
exits 2 'cannot be placed' berth sim whatif -live -remove-nodes "$host"
omits survive sh -c 'berth health || true'
berth vm stop -force homebound
until_true mentions 'volume default/homebound.root is lost' berth capacity "$host"

say 'With one server down, each other host is needed'
cloudlab stop h3 server
until_true mentions 'the servers lose their quorum: 1 of 3 runs on this host; unavailable: h3' berth capacity h1
