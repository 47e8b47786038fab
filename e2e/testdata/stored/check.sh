#!/usr/bin/env bash
# check.sh BERTH FIXTURE starts BERTH's daemons on the data that write.sh has packed, and checks all of it.
# shellcheck source=e2e/testdata/stored/lab.sh
source "$(dirname "$0")/lab.sh"

tar -xpf stored.tar.gz
current=$(berth version -t '{{.feature_level}}')

# check_records checks what the servers store, whether it comes from the log or from the snapshot.
check_records() {
	await "feature level $current of $current" berth version -server
	expect '^hello$' berth var get -key text greeting
	expect 'exec sleep 3600' berth job inspect web
	expect "^$(cat vm-id) n1$" berth alloc status -t '{{.id}} {{.node_name}}' "$(cat vm-id)"
	[ "$level" -ge 2 ] || return 0
	expect '^data +.*n1' berth volume list
	[ "$level" -ge 3 ] || return 0
	refute 'create|update' berth apply -dry-run -f shop.hcl
	expect "$(sha256sum shop.hcl | cut -c1-12)" berth image inspect notes
	expect "^$(cat password)$" berth var get -n shop -key value db/password
	expect released berth volume snapshot list plain
	refute 'Volume (plain|kept) is' berth volume list
	if [ "$level" -eq 3 ]; then
		expect 'Volume sealed is suspect: the zeros of image base' berth volume list
		expect '^Warning .*random bytes' berth volume status sealed
	else
		refute suspect berth volume list
	fi
}

# disk_has TEXT FILE checks all bytes of a VM's disk of 1 MiB, which has zeros after the text.
disk_has() {
	qemu-img convert -U -O raw "$2" tmp/disk.raw
	printf %s "$1" >tmp/want.raw
	truncate -s 1M tmp/want.raw
	cmp tmp/want.raw tmp/disk.raw || fail "$2 has changed"
}

echo 'The log replays, and the server works while the node has its old level'
start_server
check_records
expect "^$((level == 1 ? 0 : level))$" berth node status -t '{{.feature_level}}' n1
berth var put newer k=v
berth job plan web.hcl
berth job plan vm.hcl

echo 'The agent resumes its allocations with their data'
start_agent
await "^$current ready$" berth node status -t '{{.feature_level}} {{.status}}' n1
await '^2$' sh -c 'berth logs -all web | grep -c serving'
[ "$level" -lt 2 ] || await 'start 2' berth logs db
[ "$level" -lt 2 ] || await '^true$' berth volume status -t '{{.state.directory}}' data
await '^1$' pgrep -c qemu-system
await "^$(cat vm-id)$" running vm
expect unchanged berth job run -wait 120s vm.hcl

echo 'The snapshot restores'
berth operator snapshot restore -yes released.snap
check_records
refute newer berth var list
await '^ready$' berth node status -t '{{.status}}' n1

if [ "$level" -ge 2 ]; then
	echo 'The directory is adopted again, and its task restarts with the data'
	await '^ready true /' berth volume status -t '{{.status}} {{.state.directory}} {{.path}}' data
	berth job restart db
	await 'start 3' berth logs db
fi

echo "The VM's backups verify, and continue at a target"
await . berth backup verify "$(cat vm-id)"
second=$(berth backup list -t '{{(index . 1).id}}' "$(cat vm-id)")
if [ "$level" -lt 3 ]; then
	await 'agent.backups' sh -c 'berth health; true'
	mkdir -p target
	berth var put backups password=secret
	berth apply -f - <<<"backup_target \"default\" {
  location    = \"$PWD/target\"
  credentials = \"default/backups\"
}"
fi
expect 'full: ' berth backup create "$(cat vm-id)"
expect '^3$' berth backup list -t '{{len .}}' "$(cat vm-id)"

echo 'The VM keeps its disks and its identity in a new allocation, although its image is gone'
identity() { pgrep -a qemu-system | grep -oE -- '-uuid [0-9a-f-]+|([0-9a-f]{2}:){5}[0-9a-f]{2}' | xargs; }
before=$(identity) first=$(cat vm-id)
berth job run -wait 120s -var memory=96MiB vm.hcl
running vm >vm-id
refute "$first" cat vm-id
expect "^$before$" identity
disk_has first "$(vm_disk root)"
disk_has "$(printf 'Z%.0s' {1..512})" "$(vm_disk data)"

echo "The release's incremental backup restores"
berth backup restore -yes -id "$second" "$(cat vm-id)"
disk_has first "$(vm_disk root)"
disk_has '' "$(vm_disk data)"

[ "$level" -ge 3 ] || exit 0

echo "A new VM of the same name leaves the old one's backups alone"
berth job stop -purge -yes vm
mkdir images && truncate -s 1M images/root.img
berth job run -wait 120s vm.hcl
refute Removed berth backup create -keep 1 "$(running vm)"
expect '^3$' sh -c "berth backup list $(running vm) | grep -c 'other VM'"

echo 'The pack keeps its secret and its data'
await 'start 2' berth logs -n shop db
expect '^No changes' berth pack upgrade -n shop db

echo "The volume's snapshot is measured, reverts and can be deleted"
volume() { echo n1/pools/local/*/"$(berth volume status -t '{{.state.id}}' "$1")"; }
await '^released [1-9]' berth volume status -t '{{range .state.snapshots}}{{.name}} {{.used_mib}}{{end}}' plain
printf later | dd of="$(volume plain)/data.raw" conv=notrunc status=none
berth volume snapshot revert -yes plain released
expect '^first$' head -c 5 "$(volume plain)/data.raw"
berth volume snapshot delete plain released
refute . ls "$(volume plain)/snapshots"

echo "The volumes' backups need no adoption, restore, and expire"
await volume/gone berth backup list
refute foreign berth backup list
refute failed berth get backup_target
expect "$(cat backup-id)" berth backup list volume/kept
expect "$([ "$level" -gt 3 ] && echo Restored || echo 'does not record whether')" berth backup restore volume/gone
expect '^first$' head -c 5 "$(volume gone)/data.raw"
berth backup create volume/kept
refute "$(cat backup-id)" berth backup list volume/kept
berth backup verify
