#!/usr/bin/env bash
# write.sh BERTH FIXTURE has a release's binary store some of everything, and packs that into FIXTURE. It needs root.
# make fixtures runs it for every release.
# shellcheck source=e2e/testdata/stored/lab.sh
source "$(dirname "$0")/lab.sh"

PATH=/srv/bin:/usr/sbin:/usr/bin:/sbin:/bin # tasks' records may include it
mkdir backups images share
printf first >images/root.img
truncate -s 1M images/root.img
start_server
start_agent
await '^ready$' berth node status -t '{{range .}}{{.status}}{{end}}'

berth var put greeting text=hello
berth job run -wait 120s web.hcl
berth job run -detach vm.hcl
await . running vm
await . berth alloc backup create "$(running vm)"
berth alloc backup create "$(running vm)"

if [ "$level" -ge 2 ]; then
	berth volume create data
	berth job run -wait 120s db.hcl
	await 'start 1' berth logs db
fi

if [ "$level" -ge 3 ]; then
	berth apply -f shop.hcl
	berth image import -format file notes shop.hcl
	berth pack install -n shop ./store db
	await 'start 1' berth logs -n shop db
	berth var get -n shop -key value db/password >password

	berth image import -format raw base images/root.img
	berth volume create -image base plain
	berth volume snapshot create plain released
	berth volume create -image base -encrypted sealed

	berth volume create -image base -backup-keep 1 kept
	berth volume create -image base gone
	berth backup create -t '{{.id}}' volume/kept >backup-id
	berth backup create volume/gone
	berth volume delete -purge -yes gone
fi

# The host shuts down. The snapshot is saved from a copy, because saving lets a server skip its log at the next start.
running vm >vm-id
power_off
cp -a s1 s1.log-only
start_server
berth operator snapshot save released.snap
stop s1
rm -r s1
mv s1.log-only s1

# This is newer than the VM's backups.
qemu-io -c 'write -P 0x5a 0 512' "$(vm_disk data)"

# The encrypted volume's data is large, and only its record is of interest.
grep -rlaZ '^LUKS' n1/pools 2>/dev/null | xargs -0r rm || true
shopt -s nullglob
pack backups share released.snap ./*-id ./password*
