#!/bin/bash
# gang-stream.sh runs the job stream in the file $STREAM on Debian's Slurm with topology/tree, and prints the starts; see
# gang_stream.py. Each node has its own slurmd. libfaketime makes the controller's clock $SPEED times as fast.
# shellcheck source=e2e/testdata/slurm/lab.sh
. "$(dirname "$0")/lab.sh"
speed=${SPEED:-300}
read -r switches per_switch <"${STREAM:?}"
nodes=()
for ((s = 0; s < switches; s++)); do
	echo "SwitchName=s$s Nodes=s${s}n[1-$per_switch]"
	for ((n = 1; n <= per_switch; n++)); do nodes+=("s${s}n$n"); done
done >"$lab/topology.conf"
echo "SwitchName=spine Switches=s[0-$((switches - 1))]" >>"$lab/topology.conf"

# Scheduling has its defaults. Only timeouts are longer, because the clock is fast. For the same reason, a node that
# registers seems to have rebooted, and calls of munged would time out.
scheduler_parameters=max_sched_time=600,bf_max_time=3600,bf_yield_interval=10000000
controller_environment=("LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1)" "FAKETIME=+0 x$speed")
start_slurm "${nodes[@]}" <<CONF
TopologyPlugin=topology/tree
AuthType=auth/none
CredType=cred/none
JobCompType=jobcomp/filetxt
JobCompLoc=$lab/jobs
MessageTimeout=6000
TCPTimeout=3000
SlurmdTimeout=0
ReturnToService=2
TreeWidth=${#nodes[@]}
$(for i in "${!nodes[@]}"; do echo "NodeName=${nodes[i]} NodeAddr=127.0.0.1 Port=$((7000 + i)) CPUs=8"; done)
CONF
ready "$lab/usr/bin" ${#nodes[@]}
PATH=$lab/usr/bin:$PATH python3 "$lab/scripts/gang_stream.py" replay "$STREAM" "$speed" "$lab/jobs"
