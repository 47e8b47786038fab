#!/usr/bin/env bash
# A tenant tries every kind of workload with every facility. Each workload keeps a random ID on a volume
# and serves it, so a check passes only if it reaches the workload and the data is intact.
# $BERTH_TEST_INPUTS is a directory with busybox.tar and vm.img.
# hosts: 2
# pack: redis
# shellcheck disable=SC2317 # the checks are called by name
# shellcheck source=e2e/testdata/combinations/workloads.sh
. "$(dirname "$0")/workloads.sh"

# What each workload prints when it starts.
declare -A start_messages=([exec]='^serving$' [container]='^serving$' [vm]='boot 1 of /dev/vdb' [pack]='Ready to accept connections')
has_logged_start() {
	local logs
	logs=$(berth alloc logs -all "$(alloc_of "$1")") && grep -E -- "${start_messages[$1]}" <<<"$logs"
}

# With only a token, the tenant reads the logs and restarts the workload.
check_token() {
	until_true has_logged_start "$1"
	restart "$1"
}

# Another workload on the tenant's network reaches it by name, at an address of that network.
check_network() {
	local address port
	read -r address port < <(output_of address_of "$1")
	[[ $address == 10.20.0.* ]] || fail "$address is not on the tenant network"
	until_true serves "$1" "$1.shop.berth" "$port"
}

# Its data is in the shared pool, and outlives the allocation.
check_pool() {
	local old
	prints '^nas$' berth volume status -t '{{.state.pool}}' "$(volume_of "$1")"
	old=$(alloc_of "$1")
	berth alloc stop "$old"
	replaced() { [ "$(alloc_of "$1")" != "$old" ] && works "$1"; }
	until_true replaced "$1"
}

# A restored backup has its data.
check_backup() {
	if [ "$1" = vm ]; then
		check_vm_backup
		return
	fi
	berth backup create "volume/$(volume_of "$1")"
	berth backup restore -to "$1-restored" "volume/$(volume_of "$1")"
	berth job run -follow -var volume="$1-restored" -var id="$(cat "$LAB/$1.id")" "$here/search.hcl"
}

# A VM is backed up as a whole, so a restore also takes its volume back to an earlier number of boots.
check_vm_backup() {
	local saved
	saved=$(output_of boots)
	berth backup create "$(alloc_of vm)"
	restart vm
	berth backup restore -yes "$(alloc_of vm)"
	until_true works vm
	[ "$(output_of boots)" -eq $((saved + 1)) ] || fail 'the restore has not changed the volume'
	berth backup verify "$(alloc_of vm)"
	berth backup restore -disk data -to vm-restored "$(alloc_of vm)"
	prints '^ready$' berth volume status -t '{{.status}}' vm-restored
	berth volume delete -purge -yes vm-restored
	! berth backup list -machine 'default/vm.g[0]/t' || fail "the tenant can read another namespace's backups"
}

check_balancer() {
	local address=berth-lb-$1.shop.berth
	berth apply -f "$here/balancer.hcl" -var name="$1" -wait 10m
	until_true serves "$1" "$address" 9000
	berth delete -yes load_balancer "$1"
}

# The operator has drained h1, on which all workloads started.
check_drain() {
	until_true prints '^h2$' host_of "$1"
	until_true works "$1"
}

# The tenant's export brings back a workload that was deleted.
check_export() {
	if [ "$1" = pack ]; then
		berth get installation pack -o hcl >"$LAB/export.hcl"
		berth pack uninstall -yes pack
	else
		berth get job "$1" -o hcl >"$LAB/export.hcl"
		berth job stop -purge -yes "$1"
	fi
	until_true not address_of "$1"
	berth apply -f "$LAB/export.hcl" -wait 10m
	until_true works "$1"
	[ "$1" != pack ] || berth pack status pack
}

# The tenant can apply an export of everything.
check_reapply() {
	berth get all -o hcl >"$LAB/export.hcl"
	berth apply -f "$LAB/export.hcl" -wait 10m
}

# try FACILITY KIND... runs the checks, and records their results.
try() {
	local kind result
	for kind in "${@:2}"; do
		say "$kind with $1"
		("check_$1" "$kind" 2>&1 | tee "$LAB/check-output") & # not in a condition, where set -e has no effect
		if wait $!; then result=ok; else result=FAILED; fi
		printf '%-9s %-9s %s\n' "$kind" "$1" "$result" | tee -a "$LAB/results"
	done
}

say 'The operator declares the tenant and the facilities'
set_up
say 'The tenant starts its workloads on h1'
admin berth node eligibility -disable h2
deploy
for facility in token network pool backup balancer; do try $facility "${kinds[@]}"; done
admin berth node eligibility -enable h2
admin berth node drain -detach -yes h1
try drain "${kinds[@]}"
try export "${kinds[@]}"
try reapply all

say Results
cat "$LAB/results"
! grep -q FAILED "$LAB/results"
