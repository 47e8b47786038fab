#!/usr/bin/env bash
# write_disks.sh BERTH FIXTURE has a release's binary store sticky disks and disks on shared storage, and packs them into
# FIXTURE with their checksums. It needs root. make fixtures runs it for every release.
# shellcheck source=e2e/testdata/stored/lab.sh
source "$(dirname "$0")/lab.sh"
# shellcheck source=e2e/testdata/stored/disks.sh
source disks.sh

PATH=/srv/bin:/usr/sbin:/usr/bin:/sbin:/bin # tasks' records may include it
mkdir fast images sums
echo '{"name": "fast", "lease": "20s"}' >fast/berth-storage.json
head -c 512 /dev/urandom >images/root.img
truncate -s 1M images/root.img
start_server
start_agent
await '^ready$' berth node status -t '{{range .}}{{.status}}{{end}}'

run_files running
run_files stopped
run_files purged -var recycle=87600h # the maximum, because the fixture must not expire
for job in running stopped purged; do
	alloc=n1/allocs/$(running $job)
	await 'start 1' cat "$alloc/logs/t.stdout.0"
	sha256sum "$alloc/shared/data/file" | cut -d' ' -f1 >sums/$job
done
berth job stop stopped
berth job stop -purge -yes purged
await purged berth recycle list

for job in local shared; do
	run_vm $job
	berth alloc snapshot create "$(running $job)" released
done

power_off

# The snapshots have the image's content, and the disks have more.
sha256sum <images/root.img >sums/image
for disk in local:n1/allocs shared:fast; do
	file=$(find "${disk#*:}" -name root.qcow2)
	qemu-io -c "write -P $((RANDOM % 255 + 1)) 512k 512" "$file"
	qemu-img convert -O raw "$file" tmp/disk.raw
	sha256sum <tmp/disk.raw >"sums/${disk%:*}"
done

mv s1 tmp && cp -a --sparse=always tmp/s1 s1 # the log is preallocated
pack fast sums
