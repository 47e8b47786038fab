#!/usr/bin/env bash
# check_disks.sh BERTH FIXTURE starts BERTH's daemons on the data that write_disks.sh has packed. Each disk must become
# a volume without a copy, and its workload must read the same bytes as before, also in its next allocation.
# shellcheck source=e2e/testdata/stored/lab.sh
source "$(dirname "$0")/lab.sh"
# shellcheck source=e2e/testdata/stored/disks.sh
source disks.sh

tar -xpf stored.tar.gz

inodes() { find n1/allocs n1/recycle n1/volumes fast -type f \( -name root.qcow2 -o -name file \) -printf '%i\n' 2>/dev/null | sort | xargs || true; }
before=$(inodes)
expect '^5$' wc -w <<<"$before"

# has_file JOB STARTS waits for a task to print the checksum of the release's file.
has_file() { await "^start $2 $(cat "sums/$1") " berth logs "$1"; }

# has_disk JOB SUM [FLAG...] compares the whole disk of a VM, as its QEMU reads it.
has_disk() {
	await . running "$1"
	rm -f tmp/disk.raw
	berth alloc export "${@:3}" "$(running "$1")" tmp/disk.raw
	expect "^$(cat "sums/$2")$" sha256sum <tmp/disk.raw
}

echo 'The server collects garbage before the agent has reported its disks'
start_server
await 'feature level ([0-9]+) of \1' berth version -server
berth system gc

echo 'The allocations resume with their data, which exceeds the quota'
berth namespace apply -quota storage=1MiB default
start_agent
has_file running 2
await '^2$' pgrep -c qemu-system
for job in running stopped local shared; do
	await "^$job.g.0 " berth volume list
done
await purged berth recycle list
berth system gc
for job in local shared; do
	has_disk $job $job
done

echo 'New allocations get the data, although the image is gone'
run_files running -var revision=2
has_file running 3
run_files stopped
has_file stopped 2
for job in local shared; do
	first=$(running $job)
	run_vm $job -var memory=96MiB
	refute "$first" running $job
	has_disk $job $job
	has_disk $job image -snapshot released
done

echo 'The purged job returns from the recycle bin'
berth namespace apply -quota storage=100GiB default
berth recycle restore purged
has_file purged 2
expect "^$before$" inodes
