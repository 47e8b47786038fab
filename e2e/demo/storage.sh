#!/usr/bin/env bash
# Shows a failover of volumes on Ceph RBD, on the three hosts of e2e/cloudlab. `make demo-cloud` builds its inputs.
# Usage: cloudlab run storage.sh DIR, where DIR has storagelab and its images
# shellcheck source=e2e/cloudlab/storage.sh
. "$(dirname "$0")/../cloudlab/storage.sh"
inputs=$(realpath "$1")
LIMIT=600

say 'Start Ceph, and declare a storage pool'
start_ceph "$inputs/storagelab"
show berth volume pools

say 'PostgreSQL and a VM start on h2, and write numbered records'
for host in h1 h3; do berth node eligibility -disable $host; done
show berth apply -f "$examples/failover.hcl" -var postgres_image="oci-archive:$inputs/postgres.tar" -var vm_image="$inputs/ledger.img" -wait 10m
for host in h1 h3; do berth node eligibility -enable $host; done
for task in client vm; do until_true has_acknowledged h2 $task 10; done
show berth ps
show berth volume list

say 'Cut h2 off while both are writing. Berth fences it, and restarts both elsewhere'
avoid h2
show cloudlab cut h2
for task in client vm; do until_true has_acknowledged 'h[13]' $task 3; done
show berth ps
show berth volume status pgdata

say 'h2 returns, and stops its copies'
show cloudlab heal h2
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
