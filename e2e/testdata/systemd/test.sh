# Runs inside the guest of TestSystemdHost, once per boot.
set -eu
cd /opt
old=/sys/fs/cgroup/berth.slice
unit=/sys/fs/cgroup/berth-workloads.service
new=$unit/allocs

diagnose() {
	set +e
	journalctl --no-pager -n 80
	grep -r . /sys/fs/cgroup/berth* --include cgroup.procs
	berth alloc status
	exit 1
}
trap diagnose EXIT

# await COMMAND...: repeats a command until it succeeds.
await() {
	end=$(($(date +%s) + 120))
	until "$@"; do
		[ "$(date +%s)" -lt $end ] || { echo "timed out: $*"; exit 1; }
		sleep 5
	done
}
same() { [ "$1" = "$2" ] || { echo "got '$1', want '$2'"; exit 1; }; }
run() { sed "s/NAME/$1/" job.hcl >/run/job.hcl; berth job run -detach -var tpm="$2" /run/job.hcl; }
pids() { cat "$1"/*.vm/cgroup.procs "$1"/*.process/cgroup.procs; }
running() { [ "$(berth alloc status -filter 'status == "running"' -t '{{len .}}')" = "$1" ]; }
stopped() { ! ls -d "$1"/*.vm "$1"/*.process 2>/dev/null | grep -q .; }
reported() { berth alloc status -json | grep "$1"; }

pass() {
	echo "ALL STEPS PASSED"
	exec systemctl --no-block start reboot.target
}

# The first boot shuts down with the unit's placeholder killed, the second with it running.
if [ "$(cat boot)" != 1 ]; then
	echo "== the guest shut down cleanly with the host"
	same "$(cat /var/lib/berth/private/*/vm/state/console.log)" xxx
	[ "$(cat boot)" = 2 ] || pass
	echo "== workloads start again after the reboot"
	systemctl start berth-agent
	await sh -c '[ "$(journalctl -b -u berth-agent | grep -c "task started")" = 2 ]'
	pids $new
	same "$(cat /var/lib/berth/private/*/vm/state/console.log)" ""
	pass
fi

echo "== start workloads without delegation"
same "$(stat -f -c %T /sys/fs/cgroup)" cgroup2fs
mkdir -p /etc/berth.d
cat >/etc/berth.d/test.hcl <<END
name = "host"
server {
  enabled          = true
  bootstrap_expect = 1
  heartbeat_ttl    = "5m"
}
agent {
  address = "127.0.0.1"
  drivers = ["exec", "qemu"]
  qemu { image_dirs = ["/opt"] }
}
END
cp berth-old /usr/bin/berth
sed 's/ berth-workloads.service//; s/^KillMode=.*/&\nDelegate=yes/' systemd/berth-agent.service >/etc/systemd/system/berth-agent.service
systemctl start berth-agent
await run old false
await running 2
before=$(pids $old)

echo "== upgrade"
cp --remove-destination berth /usr/bin/berth
cp systemd/berth-agent.service systemd/berth-workloads.service /etc/systemd/system
systemctl daemon-reload
systemctl restart berth-agent

echo "== a confined swtpm is diagnosed, and works with the packaged rules"
confine() {
	echo "include <tunables/global>
	profile swtpm /usr/bin/swtpm {
		include <abstractions/base>
		include <abstractions/openssl>
		/usr/bin/swtpm rm,
		$1
	}" | apparmor_parser -r
}
confine ""
await run denied true
await reported "confined by AppArmor"
berth job stop -detach denied
await stopped $new
confine "$(cat apparmor/usr.bin.swtpm)"
run new true
await running 4

echo "== old workloads were recovered, and can be stopped"
same "$(pids $old)" "$before"
berth job stop -detach old
await stopped $old

echo "== new workloads keep their processes and limits"
before=$(pids $new)
systemctl daemon-reload
systemctl restart berth-agent
if systemctl restart berth-workloads || berth system shutdown-vms; then exit 1; fi
same "$(systemctl show -p CPUWeight berth-workloads)" CPUWeight=100
kill -KILL "$(cat $unit/placeholder/cgroup.procs)"
systemctl stop berth-agent
systemctl daemon-reload
systemctl start berth-agent
await running 2
same "$(pids $new)" "$before"
same "$(cat $new/*.process/memory.max)" 33554432
same "$(cat $new/cgroup.subtree_control)" "cpuset cpu io memory hugetlb pids"
pass
