# shellcheck shell=dash
# Runs inside the guest of TestPackage.
set -eu
cd /opt
export HOME=/root
trap 'journalctl --no-pager -n 80; exit 1' EXIT

same() { [ "$1" = "$2" ] || { echo "got '$1', want '$2'"; exit 1; }; }
await() {
	for _ in $(seq 60); do
		if "$@"; then return; fi
		sleep 2
	done
	return 1
}
pid() { systemctl show -P MainPID "$1"; }
cgroup() { cat /sys/fs/cgroup/berth-workloads.service/allocs/*.sleep/"$1"; }

echo "== installing starts nothing"
dpkg -i berth.deb
same "$(pid berth-server) $(pid berth-agent)" "0 0"

echo "== the sandboxed server can start its spec parser"
systemctl start berth-server
bash -c 'exec 3<>/dev/tcp/127.0.0.1/7460
	printf "POST /v1/jobs/parse HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}" >&3
	cat <&3' | grep 'the file has no job block'
systemctl stop berth-server
rm -r /var/lib/berth-server

echo "== init, join and run a job"
berth cluster init -bind 127.0.0.1 >init.out
systemctl enable --now berth-server
sed -n 's/^ *berth cluster join //p' init.out | berth cluster join -
echo 'agent {
  address = "127.0.0.1"
  container { socket = "/opt/containerd.sock" }
}' >/etc/berth.d/test.hcl
systemctl enable --now berth-agent
await berth job run job.hcl
same "$(stat -c %U "/proc/$(pid berth-server)")" berth
berth doctor >doctor.out
cat doctor.out
same "$(grep -c 'in use by berth' doctor.out)" 5

echo "== an upgrade restarts the daemons and keeps the task"
task=$(cgroup cgroup.procs) server=$(pid berth-server) agent=$(pid berth-agent)
alloc=$(berth alloc status -t '{{range .}}{{.id}}{{end}}')
[ -n "$task" ]
dpkg -i next.deb
[ "$(pid berth-server)" != "$server" ]
[ "$(pid berth-agent)" != "$agent" ]
await berth alloc exec "$alloc" /bin/true
sleep 20 # longer than a node may miss heartbeats
same "$(berth alloc status -t '{{range .}}{{.id}} {{.status}}{{end}}')" "$alloc running"
same "$(cgroup cgroup.procs)" "$task"
same "$(cgroup memory.max)" 33554432
systemctl is-enabled berth-server
systemctl is-enabled berth-agent

echo "== a purge stops the daemons and keeps the task and the data"
dpkg -P berth
same "$(pid berth-server) $(pid berth-agent)" "0 0"
same "$(cgroup cgroup.procs)" "$task"
dpkg -i next.deb
systemctl start berth-server berth-agent
await berth alloc exec "$alloc" /bin/true

echo "ALL STEPS PASSED"
trap - EXIT
exec systemctl poweroff -ff
