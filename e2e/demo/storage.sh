#!/usr/bin/env bash
# Builds Ceph from the disks of the three hosts of e2e/cloudlab, and cuts the power of one. `make demo-cloud` builds its inputs.
# Usage: cloudlab run storage.sh DIR, where DIR has the images of storagelab
# shellcheck source=e2e/cloudlab/storage.sh
. "$(dirname "$0")/../cloudlab/storage.sh"
inputs=$(realpath "$1")
LIMIT=600

say "Build Ceph from the hosts' empty disks"
for host in h1 h2 h3; do add_disk $host ssd; done
add_disk h1 old
mkfs.xfs -q "$LAB/h1/disks/old"
show berth storage enable -osd-memory 896MiB -yes
show berth storage status
[ "$(storage copies)" = 3 ] || fail 'the pool does not have three copies'

say 'PostgreSQL and a VM start on h2, and write numbered records'
for host in h1 h3; do berth node eligibility -disable $host; done
show berth apply -f "$examples/failover.hcl" -var postgres_image="oci-archive:$inputs/postgres.tar" -var vm_image="$inputs/ledger.img" -wait 10m
for host in h1 h3; do berth node eligibility -enable $host; done
for task in client vm; do until_true has_acknowledged h2 $task 10; done
show berth ps
show berth volume list

say 'h2 loses power while both are writing. Berth fences it, and restarts both elsewhere'
avoid h2
show cloudlab poweroff h2
for task in client vm; do until_true has_acknowledged 'h[13]' $task 3; done
show berth ps
show berth volume status pgdata
INTERVAL=2 until_true prints 'h2 .* down' berth storage status
show berth storage status

say 'h2 boots, and Ceph brings its disk up to date'
show cloudlab poweron h2
INTERVAL=2 until_true disks_up 3
until_true released h2
for volume in pgdata ledger-root ledger-data; do until_true one_writer $volume; done
show berth ps -a

say 'The new instances have found every write that was acknowledged on h2'
for workload in PostgreSQL:client VM:vm; do
	records h2 "${workload#*:}" acknowledged >"$LAB/acknowledged"
	records 'h[13]' "${workload#*:}" found >"$LAB/found"
	none_lost "${workload%:*}" "$LAB/acknowledged" "$LAB/found"
done

say 'Done'
