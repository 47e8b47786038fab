# shellcheck shell=dash
# Runs as PID 1 of a guest: prepares it as a cgroup v2 host, runs /test.sh and powers off.
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir -p /data /etc/berth.d
mount -t tmpfs -o size=8g data /data
mount -t tmpfs run /run
ip link set lo up
printf 'root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n' >/etc/passwd
printf 'root:x:0:\nnogroup:x:65534:\n' >/etc/group
echo 'server { heartbeat_ttl = "10m" }' >/etc/berth.d/server.hcl
export NO_COLOR=1

fail() {
	echo "FAILED: $*"
	for dir in /data/allocs/*; do berth alloc status "${dir##*/}"; done
	logs '*'
	berth node status host | cat
	tail -30 /tmp/agent.log
	dmesg | tail -20
	poweroff -f
}

# expect REGEXP COMMAND... repeats the command until its output matches.
expect() {
	pattern=$1 deadline=$(($(date +%s) + 300))
	shift
	until "$@" >/tmp/out 2>&1; grep -Eq -- "$pattern" /tmp/out; do
		[ "$(date +%s)" -lt $deadline ] || fail "$* did not print $pattern: $(cat /tmp/out)"
		sleep 1
	done
	echo "ok: $(grep -E -m1 -- "$pattern" /tmp/out)"
}

start_agent() {
	berth agent -dev -name host -data-dir /data -config /etc/berth.d "$@" >>/tmp/agent.log 2>&1 &
	agent=$!
	expect ready berth node status
}

crash_agent() { kill -9 "$agent"; wait "$agent"; }
run() { berth job run -detach - || fail 'job run'; }
logs() { find /data/allocs -name "$1.std*" -exec cat {} +; }

# shellcheck source=/dev/null
. /test.sh
echo 'HOST TEST PASSED'
poweroff -f
