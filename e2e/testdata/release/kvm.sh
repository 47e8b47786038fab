#!/usr/bin/env bash
# Runs a VM on KVM, in emulated hosts whose CPU has AMD's virtualization. The server runs outside the hosts.
# Usage, in new network and PID namespaces: LAB=DIRECTORY kvm.sh CPU KERNEL INITRD CMDLINE
# LAB holds the VM's image, vm.img. The second host's kernel hides a CPU flag that does not affect its guests.
# shellcheck source=e2e/cloudlab/lib.sh
. "$(dirname "$0")/../../cloudlab/lib.sh"
LIMIT=900 INTERVAL=3 cpu=$1 kernel=$2 initrd=$3 cmdline=$4
export BERTH_ADDR=192.0.2.254

# on HOST COMMAND prints the output of a shell command in a host.
on() { echo "{ $2; } 2>&1; exit" | timeout 2m busybox nc "192.0.2.${1#h}" 23; }

report() {
	local code=$?
	[ $code -ne 0 ] || return 0
	tail -n 30 "$LAB"/*.log
	timeout 10 berth node status h1 || true
	timeout 10 berth vm status db || true
	timeout 10 berth job logs db || true
}

# start_host NUMBER [KERNEL_PARAMETER] boots a host, and waits until its agent has found KVM.
start_host() {
	ip tuntap add "tap$1" mode tap
	ip link set "tap$1" master lab up
	qemu-system-x86_64 -M q35 -accel tcg,tb-size=1024 -cpu "$cpu" -m 3G -nodefaults -display none -serial "file:$LAB/h$1.log" -no-reboot \
		-device virtio-rng-pci \
		-netdev "tap,id=net,ifname=tap$1,script=no,downscript=no" -device "virtio-net-pci,netdev=net,romfile=,mac=52:54:00:00:00:0$1" \
		-virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap \
		-virtfs "local,path=$LAB/backups,mount_tag=backups,security_model=none" \
		-kernel "$kernel" -initrd "$initrd" -append "panic=-1 tsc=reliable LAB=$LAB NUMBER=$1 ${2:-} $cmdline" 2>"$LAB/qemu$1.log" &
	until_true prints '^kvm$' attribute "h$1" driver.qemu.accel
	note "h$1 has KVM on $(on "h$1" 'uname -rv')"
}

# The whole lab shares the last of the CPUs that it may use.
taskset -cp "$(grep Cpus_allowed_list /proc/self/status | grep -Eo '[0-9]+$')" $$ >/dev/null
ip link set lo up
ip link add lab type bridge
ip address add 192.0.2.254/24 dev lab
ip link set lab up
mkdir "$LAB/backups"
echo "$PATH" >"$LAB/path"
cat >"$LAB/agent.hcl" <<END
bind = "0.0.0.0"
agent {
  servers = ["192.0.2.254"]
  drivers = ["qemu"]
  conditions { interval = "1m" }
}
END
BERTH_BIND=192.0.2.254 BERTH_INSECURE=true BERTH_SERVER_HEARTBEAT_TTL=10m berth server -bootstrap-expect 1 -name s1 -data-dir "$LAB/server" >"$LAB/server.log" 2>&1 &

say 'Boot the hosts'
start_host 1
start_host 2 clearcpuid=rep_good
flags=$(for host in h1 h2; do on $host 'grep -cw rep_good /proc/cpuinfo'; done | paste -s -d ' ')
[ "$flags" = '1 0' ] || fail "only h1 should have the flag rep_good, but the hosts count $flags"

say 'Create a VM'
show berth image import tiny "$LAB/vm.img"
show berth vm create -image tiny -firmware bios -disk 64MiB -cpus 1 -memory 256MiB -no-ssh-key db
qemu=$(on "$(berth vm status -t '{{.host}}' db)" "pgrep -a '^qemu-system'")
grep -Eo -- ' -accel kvm\b' <<<"$qemu" || fail "QEMU does not use KVM: $qemu"

say 'Wait for its guest'
output_of prints 'Hypervisor detected: KVM' berth job logs db

say 'Take a snapshot'
show berth vm snapshot create db first
prints '^first ' berth vm snapshot list db || fail 'the snapshot is not listed'

say 'Take a backup, and verify it'
berth var put backups password=secret
berth apply -f - <<<"backup_target \"default\" {
  location    = \"$LAB/backups\"
  credentials = \"default/backups\"
}"
show berth vm backup create db
show berth vm backup verify db

say 'Migrate it to the host with other kernel flags'
source=$(berth vm status -t '{{.host}}' db)
show berth vm migrate db
target=$(berth vm status -t '{{.host}}' db)
[ "$target" != "$source" ] || fail "the VM is still on $source"
qemu=$(on "$target" "pgrep -a '^qemu-system'")
grep -q -- ' -accel kvm\b.* -incoming\b' <<<"$qemu" || fail "QEMU did not receive the VM with KVM: $qemu"
[ "$(berth vm status -t '{{.state}}' db)" = running ] || fail 'the VM no longer runs'
say Done
