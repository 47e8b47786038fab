#!/usr/bin/env bash
# Takes a task and a VM through an lvm pool on two guests that share a LUN. The server runs outside the guests.
# Usage, in new network and PID namespaces: LAB=DIRECTORY san.sh KERNEL INITRD CMDLINE PACKAGES
# shellcheck source=e2e/cloudlab/storage.sh
. "$(dirname "$0")/../../cloudlab/storage.sh"
LIMIT=900 INTERVAL=3 wwn=5000c50015ea71ac
export BERTH_ADDR=192.0.2.254
declare -A guests

# on HOST COMMAND prints the output of a shell command in a guest.
on() { echo "{ $2; } 2>&1; exit" | timeout 2m busybox nc "192.0.2.${1#h}" 23; }

report() {
	local code=$?
	[ $code -ne 0 ] || return 0
	tail -n 30 "$LAB"/*.log
	for host in "${!guests[@]}"; do on "$host" 'dmsetup table; tail -n 20 /var/log/syslog' || true; done
	timeout 10 berth volume list || true
	timeout 10 berth ps -a || true
}

ip link set lo up
ip link add lab type bridge
ip address add 192.0.2.254/24 dev lab
ip link set lab up
mkdir "$LAB/backups"
truncate -s 6G "$LAB/lun"
echo "$PATH" >"$LAB/path"
cat >"$LAB/agent.hcl" <<END
bind = "0.0.0.0"
agent {
  servers = ["192.0.2.254"]
  drivers = ["exec", "qemu"]
  qemu { allow_emulation = true } # the hosts are guests without KVM
  conditions { interval = "1m" }
}
END
BERTH_BIND=192.0.2.254 BERTH_INSECURE=true BERTH_SERVER_HEARTBEAT_TTL=90s berth server -bootstrap-expect 1 -name s1 -data-dir "$LAB/server" >"$LAB/server.log" 2>&1 &
for n in 1 2; do
	ip tuntap add "tap$n" mode tap
	ip link set "tap$n" master lab up
	qemu-system-x86_64 -M q35 -cpu Westmere -m 3G -accel tcg -nodefaults -display none -serial "file:$LAB/h$n.log" -no-reboot \
		-device virtio-rng-pci -device i6300esb -device virtio-scsi-pci \
		-netdev "tap,id=net,ifname=tap$n,script=no,downscript=no" -device "virtio-net-pci,netdev=net,romfile=,mac=52:54:00:00:00:0$n" \
		-drive "if=none,id=lun,format=raw,cache=unsafe,discard=unmap,detect-zeroes=unmap,file.locking=off,file=$LAB/lun" -device "scsi-hd,drive=lun,wwn=0x$wwn" \
		-virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap \
		-virtfs "local,path=$LAB/backups,mount_tag=backups,security_model=none" \
		-kernel "$1" -initrd "$2" -append "panic=-1 LAB=$LAB NUMBER=$n PACKAGES=$4 $3" &
	guests[h$n]=$!
	disown
	# Two guests that start together can starve each other's probe of QEMU.
	until_true prints "h$n .* qemu " berth node status
done

say 'Format the LUN'
declare_pool() { show berth apply -detach -f "$examples/san.hcl" -var "wwid=naa.$wwn"; }
serves() { prints 'pool san: $' berth node status -t '{{range .storage_pools}}pool {{.name}}: {{println .problem}}{{end}}' "$1"; }
declare_pool
until_true berth volume format-pool san
until_true serves h1
until_true serves h2

say 'Start a VM that counts on its disk'
field() { berth vm status -t "{{.$1}}" db; }
# numbers prints the numbers that the VM's current allocation has acknowledged.
numbers() { berth alloc logs -all "$(field alloc_id)" | tr -d '\r' | grep -Ex '[0-9]{5}' | awk '{ print $1 + 0 }'; }
first() { numbers | sed -n 1p; }
last() { numbers | tail -n 1; }
counts() { [ "$(numbers | wc -l)" -ge 3 ]; }
runs_on() { [ "$(field host) $(field state)" = "$1 running" ] && counts; }
create_vm() { show berth vm create -image counter -pool san -disk 8MiB -cpus 1 -memory 64MiB -no-ssh-key db; }
berth image import counter "$LAB/counter.img"
create_vm
until_true counts
show berth vm snapshot create db early

say 'Migrate it with its snapshot'
source=$(field host) old=$(field alloc_id) target=h1
[ "$source" != h1 ] || target=h2
output_of berth vm migrate db # on a busy host, a step may time out
until_true runs_on $target
before=$(berth alloc logs -all "$old" | tr -d '\r' | grep -Ex '[0-9]{5}' | tail -n 1)
[ "$(first)" -eq $((10#$before + 1)) ] || fail "the VM stopped at $before, and continued at $(first)" # a reboot would repeat the number
released() {
	local devices
	devices=$(mentions . on "$1" 'dmsetup ls') && ! grep -v -e '-lvmlock' <<<"$devices"
}
until_true released "$source"

say "Cut the power of $target"
acknowledged=$(last)
kill -KILL "${guests[$target]}"
unset "guests[$target]"

say 'Meanwhile, take snapshots and a backup of a mounted volume'
berth var put backups password=secret
berth apply -f - <<<"backup_target \"default\" {
  location    = \"$LAB/backups\"
  credentials = \"default/backups\"
}" -detach
until_true prints "$target +down" berth node status
show berth apply -wait 15m -f "$examples/san-diary.hcl"
until_true prints '^2 /data/log' berth logs diary
show berth volume snapshot create diary one
show berth volume snapshot create diary two
show berth backup create volume/diary
show berth job stop -purge -yes diary # the VM needs the whole node

say "The VM restarts on $source"
until_true runs_on "$source"
[ "$(first)" -ge "$acknowledged" ] || fail "the VM had acknowledged $acknowledged, and its disk has $(first)"

say 'Back the VM up, and restore it'
before=$(last)
show berth vm backup create db
after=$(last)
passed() { [ "$(last)" -gt $((after + 5)) ]; }
until_true passed
show berth vm backup restore -yes db
# restored prints the number with which the VM has rebooted.
restored() { numbers | awk -v limit=$((after + 1)) '$1 <= limit && (NR == 1 || $1 < previous) { found = $1 } { previous = $1 } END { print found; exit found < '"$before"' }'; }
note "the VM continues at $(output_of restored), after a backup between $before and $after"

say 'Delete the VM and the volume, and create both under the same names'
show berth vm delete -force -yes db
show berth node remove -yes $target # until then, the old VM keeps its name
output_of create_vm
until_true counts
[ "$(first)" -eq 0 ] || fail "the new VM starts at $(first)"
show berth vm delete -force -yes db
until_true berth volume delete -purge -yes diary
until_true berth backup restore volume/diary
show berth apply -wait 15m -f "$examples/san-diary.hcl"
lines=$(output_of prints '^[0-9]+ /data/log' berth logs diary | awk 'NR == 1 { print $1 }')
[ "$lines" -gt 2 ] || fail "the restored volume had $((lines - 1)) lines"

say 'Delete everything, and declare the pool again'
show berth job stop -purge -yes diary
until_true berth volume delete -purge -yes diary
for id in $(berth recycle list -disks -t '{{range .}}{{println .id}}{{end}}'); do berth recycle delete -yes "$id"; done
until_true berth delete -yes storage_pool san
until_true mentions '^No devices found' on "$source" 'dmsetup ls'
declare_pool
until_true serves "$source"
until_true mentions '^lvmlock $' on "$source" 'LVM_SYSTEM_DIR=/run/berth-lvm lvs --all --nolocking --noheadings -o lv_name 2>/dev/null | tr -d "[] " | tr "\n" " "'
say Done
