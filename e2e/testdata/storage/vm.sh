#!/usr/bin/env bash
# A tenant's journey with a Debian VM whose disks are RBD volumes. The guest writes one counter to three
# disks, and every copy has them in step. The console's test of a tenant's VM then runs on the same pool.
# Usage: cloudlab run vm.sh STORAGELAB DEBIAN_IMAGE TINY_IMAGE
# shellcheck source=e2e/cloudlab/storage.sh
. "$(dirname "$0")/../../cloudlab/storage.sh"
ui=$(realpath "$(dirname "$0")/../../../ui")
export HOME=$LAB/home XDG_STATE_HOME=$LAB/home/state

# The counter is in sector 1000 of each disk. On the root disk, that is before the first partition.
disks='root data secret'
# shellcheck disable=SC2016 # expanded in the guest
functions='
disk() { echo "/dev/$(grep -lx "$1" /sys/block/vd*/serial | cut -d/ -f4)"; }
sector() { dd bs=512 skip=1000 count=1 iflag=fullblock status=none "$@" | head -n 1 | tr -dc 0-9; }
step() { for d in $devices; do echo "$1" | dd of="$d" bs=512 seek=1000 conv=sync,fsync status=none || return; done; }
count() {
	udevadm control --stop-exec-queue # udev would probe a disk after each write
	devices=$(for d; do disk "$d"; done) n=1
	step $n || return
	(trap "" HUP; while [ $n -lt 100000 ] && step $((n += 1)); do :; done) </dev/null >/dev/null 2>&1 &
}
counters() { for d; do printf "%s " "$(sector if="$(disk "$d")")"; done; }'
eval "$functions"

# in_guest VM COMMAND runs a shell command as root, with those functions.
in_guest() { berth ssh -wait 15m -o BatchMode=yes -o LogLevel=error -i "$HOME/.ssh/id_ed25519" "$1" sudo sh <<<"$functions; $2"; }

# stored VM prints the counters of a stopped VM. Ceph serves the plain disks, and an export decrypts the third.
stored() {
	local name
	for name in root data; do
		printf '%s ' "$(sector < <(rbd -c "$LAB/ceph/ceph.conf" export "berth.ceph.$(berth volume status -t '{{.state.id}}' "$1.$name")" - 2>/dev/null))"
	done
	berth vm export -yes -disk secret "$1" "$LAB/$1.raw" >&2
	printf '%s ' "$(sector <"$LAB/$1.raw")"
	rm "$LAB/$1.raw"
}

# in_step NAME COUNTERS fails unless the counters are of one instant.
in_step() {
	local root data secret
	read -r root data secret <<<"$2"
	((secret > 0 && root >= data && data >= secret && root <= secret + 1)) || fail "$1 is out of step: $2"
	note "$1 is in step: $2"
}
same() { [ "$2" = "$3" ] || fail "$1: got $2, want $3"; }
# later NAME COUNTERS EARLIER also requires that the guest has counted since the earlier instant.
later() {
	in_step "$1" "$2"
	((${2%% *} > ${3%% *})) || fail "$1 is not later than $3"
}

backs_up() {
	show berth vm backup create db | tee "$LAB/created"
	grep -q "$1" "$LAB/created" || fail "the backup is not $1"
}
field() { berth vm status -t "{{.$1}}" db; }

start_ceph "$1"
mkdir -p "$LAB/backups" "$HOME/.ssh"
ssh-keygen -q -t ed25519 -N '' -f "$HOME/.ssh/id_ed25519"
berth var put backups password=secret
berth apply -f - <<END
backup_target "default" {
  location    = "$LAB/backups"
  credentials = "default/backups"
}
END
berth namespace apply red
BERTH_TOKEN=$(berth token create -t '{{.secret}}' alice developer:red)
export BERTH_NAMESPACE=red

say 'Create a VM and log in'
show berth image import debian "$2"
show berth vm create db -image debian -size tiny -pool ceph -disk 2304MiB -disk data=16MiB
in_guest db 'cat /etc/debian_version'
show berth vm disk add -encrypted db secret 16MiB
until_true in_guest db 'grep -qx secret /sys/block/vd*/serial'
same 'the hostname' "$(in_guest db "sync; count $disks && hostname")" db

say 'Copy it while the guest counts'
show berth vm snapshot create db before
show berth vm clone -stopped -snapshot before db old
at_snapshot=$(stored old)
in_step 'the clone of the snapshot' "$at_snapshot"

show berth vm clone -stopped db twin
at_clone=$(stored twin)
later 'the clone' "$at_clone" "$at_snapshot"

backs_up full
backs_up incremental
backup=$(berth vm backup list -t '{{range .}}{{println .id}}{{end}}' db | sed -n 2p)
show berth vm clone -stopped -backup "$backup" db restored
at_backup=$(stored restored)
later 'the copy of the incremental backup' "$at_backup" "$at_clone"

show berth vm export db "$LAB/db.ova"
mkdir "$LAB/ova"
tar -xf "$LAB/db.ova" -C "$LAB/ova"
at_export=$(for name in $disks; do
	qemu-img dd -O raw bs=512 count=1001 if="$LAB/ova/$name.vmdk" of="$LAB/ova/head"
	printf '%s ' "$(sector <"$LAB/ova/head")"
done)
later 'the export' "$at_export" "$at_backup"

say 'Migrate it with its snapshot'
host=$(field host) boot=$(in_guest db 'cat /proc/sys/kernel/random/boot_id')
berth alloc pause "$(field alloc_id)" # before 9.0, QEMU misses some memory writes of an emulated guest
show berth vm migrate db
berth alloc resume "$(field alloc_id)"
[ "$(field host)" != "$host" ] || fail "db is still on $host"
same 'the boot ID' "$(in_guest db 'cat /proc/sys/kernel/random/boot_id')" "$boot"
backs_up full # the new QEMU has not seen the earlier writes

say 'Stop it, restore it in place and revert it'
show berth vm stop db
later 'the stopped VM' "$(stored db)" "$at_export"
show berth vm backup restore -yes -id "$backup" db
same 'the restored VM' "$(stored db)" "$at_backup"
show berth vm snapshot revert -yes db before
same 'the state' "$(field state)" stopped

say 'Boot it and its clone'
show berth vm start db
show berth vm start twin
same 'the reverted VM' "$(in_guest db "counters $disks")" "$at_snapshot"
show berth vm delete -yes db
same 'the clone without its source' "$(in_guest twin "counters $disks; hostname")" "${at_clone}twin"
for vm in twin old restored; do berth vm delete -yes $vm; done

say 'The console'
berth image import tiny "$3"
cd "$ui"
CONSOLE=https://192.0.2.1:7460/ui/ WORK=$LAB TENANT=$BERTH_TOKEN POOL=ceph node_modules/.bin/playwright test console.spec.ts -g 'a tenant creates'
