# shellcheck shell=bash
# Sourced by the write and check scripts, whose arguments are BERTH FIXTURE. It runs the script again on a freshly booted host:
# in namespaces of its own, with a copy of this directory at /srv, because stored data has absolute paths.
set -euo pipefail

if [ $$ -ne 1 ]; then
	berth=$(realpath "$1") fixture=$(realpath -m "$2") lab=$(mktemp -d) status=0
	cp -r "$(dirname "$0")"/. "$lab"
	chmod 755 "$lab"
	[ ! -e "$fixture" ] || cp "$fixture" "$lab/stored.tar.gz"
	mkdir "$lab/bin" "$lab/tmp"
	(cd "$lab" && env -i PATH="/srv/bin:$PATH" HOME=/srv/tmp TMPDIR=/srv/tmp NO_COLOR=1 BERTH_SETTLE=1s BERTH_AGENT_QEMU_ALLOW_EMULATION=true BERTH_AGENT_CONDITIONS_ROOT=/srv/tmp \
		unshare --mount --net --uts --pid --mount-proc --kill-child bash "${0##*/}" "${berth%/*}" "$(basename "$fixture" .tar.gz)") || status=$?
	for alloc in "$lab"/n1/allocs/*; do
		[ ! -d "$alloc" ] || find /sys/fs/cgroup -depth -type d -path "*${alloc##*/}*" -delete 2>/dev/null || true
	done
	[ $status -ne 0 ] || [ ! -e "$lab/written.tar.gz" ] || cp "$lab/written.tar.gz" "$fixture"
	rm -rf "$lab"
	exit $status
fi

mount --bind "$1" bin
mount --rbind . /srv
cd /srv
mount -t tmpfs run /run
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mkdir tmp/dev
touch tmp/dev/kmsg
hostname lab
ip link set lo up
trap '[ $? -eq 0 ] || tail -n 20 ./*.log' EXIT

# level is the feature level of the release. A fixture is named LEVEL-COMMIT.
# shellcheck disable=SC2034
level=${2%%-*}

fail() { echo "FAIL: $*" >&2 && exit 1; }

# expect REGEXP COMMAND... fails unless the command succeeds and a line of its output matches.
expect() {
	local out
	if ! out=$("${@:2}" 2>&1) || ! grep -qE -- "$1" <<<"$out"; then fail "${*:2}: want $1, got: $out"; fi
}

# refute REGEXP COMMAND... fails unless the command succeeds and no line of its output matches.
refute() {
	local out
	if ! out=$("${@:2}" 2>&1) || grep -qE -- "$1" <<<"$out"; then fail "${*:2}: want no $1, got: $out"; fi
}

# await REGEXP COMMAND... retries expect for three minutes.
await() {
	local deadline=$((SECONDS + 180))
	until (expect "$@") 2>tmp/error; do
		[ $SECONDS -lt $deadline ] || fail "timed out: $(cat tmp/error)"
		sleep 0.5
	done
}

declare -A pids
start_server() {
	berth server -name s1 -data-dir /srv/s1 -bootstrap-expect 1 >>s1.log 2>&1 &
	pids[s1]=$!
	await leader berth operator raft list
}

start_agent() {
	berth agent -name n1 -data-dir /srv/n1 -servers 127.0.0.1 -drivers exec,qemu -config agent.hcl >>n1.log 2>&1 &
	pids[n1]=$!
}

stop() { kill "${pids[$1]}" && wait "${pids[$1]}"; }

# power_off stops the daemons and all tasks.
power_off() {
	stop n1
	stop s1
	kill -TERM -1
	await '^0$' sh -c 'pgrep -c "qemu|sleep" || true'
	sync # the filesystems of volumes are still mounted
}

# pack PATH... writes the fixture, which has the data directories and the given paths. Programs are recreated.
pack() {
	find n1 -type f -perm /111 -delete
	find s1 n1 "$@" -type f -size +64k -exec fallocate --dig-holes {} \;
	tar --sparse --numeric-owner --sort=name --warning=no-file-ignored -cf - s1 n1 "$@" | gzip -9n >written.tar.gz
}

# running JOB prints the ID of the job's running allocation.
running() { berth alloc status -filter "job == \"$1\" and status == \"running\"" -t '{{range .}}{{.id}}{{end}}'; }

# vm_disk NAME prints the file of a disk of the VM whose allocation is in the file vm-id.
vm_disk() { find "n1/allocs/$(cat vm-id)" -name "$1.qcow2" -not -path "*/.replaced/*"; }
