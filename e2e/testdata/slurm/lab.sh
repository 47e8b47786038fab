# shellcheck shell=bash
# A script sources this file with the path of berth, if it needs Berth, as its first argument. It continues in a lab: new
# network and UTS namespaces, and the directory $lab, whose home belongs to the user daemon. It needs root.
set -euo pipefail
if [ -z "${IN_NAMESPACE:-}" ]; then
	IN_NAMESPACE=1 exec unshare --net --uts bash "$0" "$@"
fi
ip link set lo up
hostname localhost
lab=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" || true; wait; rm -rf "$lab"' EXIT
chmod 755 "$lab"
mkdir "$lab"/{home,berth}
chown daemon "$lab/home"
cp -r "$(dirname "${BASH_SOURCE[0]}")" "$lab/scripts" # the user must be able to read them
chmod -R a+rX "$lab/scripts"
if [ $# -gt 0 ]; then
	cp "$1" "$(dirname "$1")/berthd" "$lab/berth"
	PATH=$lab/berth berth slurm link "$lab/berth" >/dev/null
fi
export HOME=$lab/home
cd "$HOME"

start() {
	"$@" >>"$lab/log" 2>&1 &
	pids+=($!)
}

# start_berth FLAG... starts a cluster whose commands are in $lab/berth.
start_berth() { start "$lab/berth/berth" agent -dev -data-dir "$lab/data" -drivers exec "$@"; }

# start_slurm NODE... starts the Slurm in $UNPACKED/slurm, whose commands are then in $lab/usr/bin. The standard input
# has the nodes' lines of slurm.conf. A script may set scheduler_parameters, and the array controller_environment.
start_slurm() {
	local plugins node
	mkdir "$lab"/{state,spool}
	cp -r "${UNPACKED:?}/slurm/usr" "$lab/usr"
	plugins=$(echo "$lab"/usr/lib/*/slurm-wlm)
	export SLURM_CONF=$lab/slurm.conf LD_LIBRARY_PATH=$plugins
	cat - /dev/fd/3 >"$SLURM_CONF" 3<<CONF
ClusterName=lab
SlurmctldHost=localhost(127.0.0.1)
AuthInfo=socket=$lab/munge,cred_expire=20
PluginDir=$plugins
StateSaveLocation=$lab/state
SlurmdSpoolDir=$lab/spool/%n
SlurmctldPidFile=$lab/slurmctld.pid
SlurmdPidFile=$lab/slurmd-%n.pid
ProctrackType=proctrack/pgid
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
CommunicationParameters=NoInAddrAny,NoCtldInAddrAny
SchedulerParameters=${scheduler_parameters:-batch_sched_delay=0,sched_min_interval=0,sched_interval=1}
SlurmdParameters=config_overrides
PartitionName=main Nodes=ALL Default=YES
CONF
	# Without an address besides loopback, getaddrinfo resolves nothing for Slurm.
	ip addr add 127.0.0.2/8 dev lo
	(umask 077 && head -c 128 /dev/urandom >"$lab/key")
	start "$lab/usr/sbin/munged" -F -f --socket "$lab/munge" --key-file "$lab/key" --pid-file "$lab/munge.pid" --seed-file "$lab/seed"
	sleep 2
	start env ${controller_environment+"${controller_environment[@]}"} "$lab/usr/sbin/slurmctld-wlm" -D
	for node; do
		start "$lab/usr/sbin/slurmd-wlm" -D -N "$node" -d "$lab/usr/sbin/slurmstepd-wlm"
	done
}

as() { setpriv --reuid daemon --regid daemon --clear-groups "$@" </dev/null; }

# ready BIN NODES waits until that many nodes are idle.
ready() {
	for _ in $(seq 120); do
		as "$1/sinfo" -h -o '%D %t' 2>/dev/null | grep -qx "$2 idle" && return
		sleep 1
	done
	tail -n 20 "$lab/log" >&2
	return 1
}
