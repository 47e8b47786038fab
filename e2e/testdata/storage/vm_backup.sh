#!/usr/bin/env bash
# Backs up a VM whose disks are RBD volumes, migrates it, and restores it in place on its new host.
# Usage: cloudlab run vm_backup.sh GUEST_IMAGE STORAGELAB
# shellcheck source=e2e/cloudlab/storage.sh
. "$(dirname "$0")/../../cloudlab/storage.sh"
LIMIT=600

vm() { berth alloc status -filter 'status == "running"' -t '{{range .}}{{.id}}{{end}}' | grep -x '.\{36\}'; }
# has_booted N succeeds if the current allocation has reported boot N of both data disks.
has_booted() { prints "boot $1 of /dev/vdb.*boot $1 of /dev/vdc" console; }
console() { berth alloc logs -all "$(vm)" | tr -d '\r\n'; }
backs_up() {
	berth backup create "$(vm)" | tee "$LAB/created"
	grep -q "$1" "$LAB/created" || fail "the backup is not $1"
}

start_ceph "$2"
mkdir "$LAB/backups"
berth var put backups password=secret
berth image import guest "$1"
berth apply -f "$(dirname "$0")/vm_backup.hcl" -var lab="$LAB" -wait 10m
until_true has_booted 1
backs_up full
berth alloc reset "$(vm)"
until_true has_booted 2
backs_up incremental

say 'The new QEMU has not seen the writes since the last backup'
berth alloc reset "$(vm)"
until_true has_booted 3
first=$(vm)
berth alloc migrate "$first"
has_moved() { local now; now=$(vm) && [ "$now" != "$first" ]; }
until_true has_moved
second=$(berth backup list -t '{{range .}}{{println .id}}{{end}}' "$(vm)" | sed -n 2p)
backs_up full

say 'The incremental backup restores both disks'
berth backup verify -id "$second" "$(vm)"
berth backup restore -yes -id "$second" "$(vm)"
until_true has_booted 3
! has_booted 4 || fail 'the restore has not changed the volumes'
