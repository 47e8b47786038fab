# Functions for two Debian guests, h1 and h2. They need a network namespace of their own.
#
#   eth0        192.0.2.N; the CLI and a web server for $LAB/www are at 192.0.2.254
#   eth1        the public network, unconfigured in the guests; the outside has 203.0.113.1
#   eth2, eth3  two cables between the guests
# shellcheck shell=bash disable=SC2154 # run.sh sets here and repo
# shellcheck source=e2e/cloudlab/lib.sh
. "$here/../../cloudlab/lib.sh"
trap - EXIT
# Every request costs an emulated server much time.
export LIMIT=1200 INTERVAL=10 no_proxy='*'
export BERTH_ADDR=192.0.2.1:7461 BERTH_CACERT=$LAB/ca.pem BERTH_LOGIN_FILE=$LAB/login.json
[ ! -e "$LAB/token" ] || { BERTH_TOKEN=$(<"$LAB/token") && export BERTH_TOKEN; }

start_network() {
	ip link set lo up
	ip link add lab0 up type bridge
	ip link add lab1 up type bridge
	ip address add 192.0.2.254/24 dev lab0
	ip address add 203.0.113.1/24 dev lab1
	python3 -m http.server -b 192.0.2.254 -d "$LAB/www" 80 >"$LAB/www.log" 2>&1 &
	echo $! >"$LAB/www.pid"
}

# start_guest N boots hN. Its clock follows its instruction count while it is busy, so load on this host triggers no timeouts in it.
start_guest() {
	local n=$1 image nic nics=()
	image=$(dirname "$SYSTEMD_ROOT")
	for nic in 0 1; do
		ip tuntap add "h$n-$nic" mode tap
		ip link set "h$n-$nic" master "lab$nic" up
		nics+=(-netdev "tap,id=eth$nic,ifname=h$n-$nic,script=no,downscript=no")
	done
	for nic in 2 3; do nics+=(-netdev "socket,id=eth$nic,localaddr=127.0.0.1:50$n$nic,udp=127.0.0.1:50$((3 - n))$nic"); done
	for nic in 0 1 2 3; do nics+=(-device "virtio-net,netdev=eth$nic,mac=02:00:00:00:0$n:0$nic,speed=1000,duplex=full,romfile="); done
	qemu-img create -q -f qcow2 -F raw -b "$SYSTEMD_ROOT" "$LAB/h$n.qcow2"
	qemu-system-x86_64 -daemonize -pidfile "$LAB/h$n.pid" -M q35 -m 4096 -nodefaults -display none -device virtio-rng "${nics[@]}" \
		-accel tcg,tb-size=1024 -cpu qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt,+cx16 -icount shift=1,sleep=on -rtc clock=vm \
		-serial "file:$LAB/h$n.console" -monitor "tcp:127.0.0.1:500$n,server,nowait" -drive "if=virtio,cache=unsafe,file=$LAB/h$n.qcow2" \
		-kernel "$image/vmlinuz" -initrd "$image/initrd" -append "root=/dev/vda rw console=ttyS0 quiet no_timer_check systemd.show_status=1 \
			systemd.hostname=h$n systemd.firstboot=0 net.ifnames=0 cryptomgr.notests nokaslr mitigations=off"
}

# monitor HOST COMMAND runs a command in QEMU's monitor.
monitor() { { echo "$2" >&3 && { timeout 2 cat <&3 >/dev/null || true; }; } 3<>"/dev/tcp/127.0.0.1/500${1#h}"; }

same() { [ "$1" = "$2" ] || fail "got '$1', want '$2'"; }
# lacks REGEXP fails if a line of its input matches.
lacks() { ! grep -aE -- "$1" || fail "found $1"; }

# on HOST [SCRIPT] runs a script, or its input, as root in a guest's /opt. The script can use same, lacks, fail and await.
on() {
	{
		printf '(set -euo pipefail; cd /opt\n%s\n%s\n) </dev/null 2>&1; echo "@exit $?"; exit\n' \
			"$(declare -f fail same lacks await pid)" "${2:-$(cat)}" >&3
		timeout 3600 cat <&3
	} 3<>"/dev/tcp/192.0.2.${1#h}/2222" | relay
}

# relay copies a script's output as it arrives, and returns the script's exit status.
relay() {
	local line
	while IFS= read -r line; do
		if [[ $line =~ ^(.*)'@exit '([0-9]+)$ ]]; then
			printf %s "${BASH_REMATCH[1]}"
			return "${BASH_REMATCH[2]}"
		fi
		printf '%s\n' "$line"
	done
	return 1
}

# await COMMAND... waits in a guest until the command succeeds.
await() {
	for _ in {1..60}; do
		if "$@"; then return; fi
		sleep 2
	done
	fail "timed out waiting for: $*"
}
# pid UNIT prints the main process of a unit in a guest.
pid() { systemctl show -P MainPID "$1"; }

# documented PAGE HOST COMMAND [ARGUMENTS] runs a command from a page of the manual. ARGUMENTS replace TOKEN, or are appended.
documented() {
	grep -qF -- "$3" "$repo/docs/$1" || fail "$1 does not have the command: $3"
	echo "$2# $3" >&2
	on "$2" "${3% TOKEN} ${4:-}"
}

# download HOST FILE... copies files from $LAB/www to a guest's /opt.
download() { on "$1" "curl -fsS --remote-name-all $(printf 'http://192.0.2.254/%s ' "${@:2}")"; }

boot_id() { on "$1" 'cat /proc/sys/kernel/random/boot_id'; }
has_rebooted() { local id && id=$(boot_id "$1") && [ "$id" != "$2" ]; }
reboot_guest() {
	local id
	id=$(boot_id "$1")
	on "$1" 'systemd-run -q --on-active=1 --timer-property=AccuracySec=1 systemctl reboot'
	until_true has_rebooted "$1" "$id"
}
