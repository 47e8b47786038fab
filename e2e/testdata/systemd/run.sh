#!/usr/bin/env bash
# Runs the steps of steps.sh on two Debian guests. A failed step does not end the run, unless the others need it.
#
#   run.sh          all steps, as the first process of new network and PID namespaces
#   run.sh STEP...  these steps, in the network namespace of a lab that is running
#
# TestSystemdHost sets LAB, a directory with the guests' files in www, and SYSTEMD_ROOT.
here=$(dirname "$(realpath "$0")")
repo=$here/../../..
# shellcheck source=e2e/testdata/systemd/lab.sh
. "$here/lab.sh"
# shellcheck source=e2e/testdata/systemd/steps.sh
. "$here/steps.sh"

if [ $# -gt 0 ]; then
	for name; do "$name"; done
	exit
fi

# step NAME runs a step in its own process, which stops at the first error, and then prints its output.
step() {
	local result=ok start=$SECONDS
	bash "$0" "$1" >"$LAB/$1.log" 2>&1 || result=FAILED
	printf '\n== %s: %s (%d s)\n%s\n' "$1" $result $((SECONDS - start)) "$(<"$LAB/$1.log")"
	[ $result = ok ] || { echo "$1" >>"$LAB/failed" && false; }
}
steps() { for name; do step "$name" || true; done; }

start_network
start_guest 1
start_guest 2
{ step install_package && steps sandbox rotate_logs upgrade_package remove_package; } &
second=$!
if step install_release && step run_workloads && step upgrade_release; then
	steps legacy_cgroups confined_swtpm restart_berth restart_engines upgrade_engines firewall reboot_first last_requests clean_logs
	wait $second || true
	if step join_second; then steps tunnel bond_networkd bond_ifupdown vlan degraded_bond reboot_second; fi
fi
wait $second || true
if [ -e "$LAB/failed" ]; then
	for host in h1 h2; do on $host 'journalctl -n 100 -u "berth-*"' || true; done
	tail -n 40 "$LAB"/h?.console
	fail "$(xargs <"$LAB/failed")"
fi
