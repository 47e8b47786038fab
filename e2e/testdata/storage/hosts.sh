# The life of the Ceph cluster that Berth runs: one host, three hosts, faults, a lost state, removals and
# its deletion. An image with random data must be intact after every step, and no acknowledged record may be lost.
# Usage: CLOUDLAB_STORAGE=1 cloudlab run bash hosts.sh growth | repairs | outages | STEP...
# shellcheck shell=bash source=e2e/cloudlab/ceph.sh
. cloudlab/ceph.sh
# shellcheck source=e2e/testdata/storage/records.sh
. testdata/storage/records.sh
LIMIT=${LIMIT:-900} INTERVAL=2

intact() { admin h1 rbd export --no-progress witness - | cmp - "$LAB/witness" || fail 'the data has changed'; }
daemons() { for host in "$@"; do cloudlab on "$host" pgrep -x 'ceph-(mon|mgr|osd|mds)' || true; done; }
reserved_memory() { berth node status -t '{{range .hardware.cells}}{{.reserved_memory_mib}}{{end}}' "$1"; }
checksum() { head -c 16M "$LAB/$1/disks/$2" | sha256sum; }

write_witness() {
	head -c 12M /dev/urandom >"$LAB/witness"
	admin h1 rbd import --no-progress "$LAB/witness" witness
}

# save_keys lists the keys that must not be visible.
save_keys() {
	sed -n 's/^key = //p' "$LAB"/h1/agent/ceph/{admin.keyring,mon/keyring,osd/*/data/keyring} >"$LAB/keys"
	admin h1 ceph auth get-key client.berth >>"$LAB/keys"
}

guards() {
	say 'Disks with data are never used'
	berth operator snapshot save "$LAB/before.snap"
	# One disk is a block device. The kernel detaches it when this script and Ceph have closed it.
	truncate -s 10G "$LAB/old.img"
	ln -s "$(losetup --find --show "$LAB/old.img")" "$LAB/h1/disks/old"
	exec 9<"$LAB/h1/disks/old"
	losetup --detach "$(readlink "$LAB/h1/disks/old")"
	mkfs.xfs -q "$LAB/h1/disks/old"
	add_disk h2 raw
	echo precious | dd of="$LAB/h2/disks/raw" bs=1k seek=100 conv=notrunc status=none
	truncate -s 1G "$LAB/h3/disks/tiny"
	checksum h2 raw >"$LAB/raw.sum"
	show berth storage disks
	refused 'not enabled' berth storage status
	refused 'no host has an empty disk' berth storage enable -yes
	refused 'has data \(xfs' berth storage enable -yes h1:old
	refused 'smaller than' berth storage enable -yes -wipe h3:tiny
	refused 'names no disk' berth storage enable -yes -wipe h1
	refused 'Permanently erase h1:old' berth storage enable -wipe h1:old
	refused 'invalid IPv4 subnet' berth storage enable -yes -wipe h1:old -network nonsense
	prints xfs berth storage disks h1 || fail 'a refused command has wiped the disk'
	[ ! -e "$LAB/h1/agent/ceph" ] || fail 'a refused command has changed the host'
}

one_host() {
	say 'One host works, although its agent is killed while it formats the disk'
	printf bluestore >"$LAB/label"
	show berth storage enable -yes -detach -osd-memory 896MiB -network 198.51.100.0/24 -wipe h1:old
	INTERVAL=0.1 until_true cmp -n 9 "$LAB/h1/disks/old" "$LAB/label"
	SIGNAL=KILL cloudlab stop h1 agent
	cloudlab start h1 agent
	until_true prints 'used by Ceph' berth storage disks h1
	berth storage enable -yes -wipe h1:old | tee "$LAB/out"
	grep -q 'no redundancy' "$LAB/out" || fail 'the lack of redundancy is not reported'
	[ "$(admin h1 ceph osd ls | wc -l)" = 1 ] || fail 'the crash has left a second OSD'
	write_witness
	show berth volume create -size 16MiB -content disk data
	prints '^ceph$' berth volume status -t '{{.state.pool}}' data || fail 'the new pool is not the default'
}

files() {
	say 'The first shared volume starts a metadata server'
	[ ! -e "$LAB/h1/agent/ceph/mds" ] || fail 'a metadata server exists before it is needed'
	berth volume create -pool ceph -size 16MiB -shared files 2>&1 | tee "$LAB/out"
	! grep -i warning "$LAB/out" || fail 'the size is not enforced'
	prints '^Files +metadata server: h1; standby: none' berth storage status || fail 'the status lacks the metadata server'
	show berth volume snapshot create files first
}

grow() {
	say 'Two more hosts join'
	local for_host
	for_host=$(reserved_memory h2)
	add_disk h2 a
	add_disk h3 a
	show berth storage enable -yes
	[ "$(storage copies) $(berth storage status -t '{{len .monitors}}')" = '3 3' ] || fail 'there are not three copies and three monitors'
	until_true disks_up 3
	output_of prints 'standby: h2, h3' berth storage status
	intact
	until_true prints "^$((for_host + 4288))$" reserved_memory h2

	say 'The agent refuses a declared disk that has data'
	berth get ceph default -o hcl >"$LAB/ceph.hcl"
	berth apply -detach -f "$examples/hosts.hcl" -var osd_memory=896MiB -var network=198.51.100.0/24 -var 'disks={h1=["old"],h2=["a","raw"],h3=["a"]}'
	until_true prints 'h2:raw: the disk is not empty' berth storage status
	show berth apply -f "$LAB/ceph.hcl"
	checksum h2 raw | cmp - "$LAB/raw.sum"

	say 'The data and the keys are protected'
	refused 'used by storage_pool' berth delete -yes ceph default
	refused 'holds volume' berth delete -yes storage_pool ceph
	refused 'cannot change' berth storage enable -yes -network 192.0.0.0/16
	{ berth get all -A -o hcl && berth describe ceph default && berth storage status -json && berth storage disks -json && berth var list -A; } >"$LAB/visible"
	save_keys
	! grep -lFf "$LAB/keys" "$LAB/visible" "$LAB"/h*/{agent,server}.log "$LAB"/h*/agent/ceph/log/* || fail 'a key is visible'
}

three_hosts() {
	say 'Three hosts start together'
	for host in h1 h2 h3; do add_disk $host a; done
	show berth storage enable -yes -osd-memory 896MiB -network 198.51.100.0/24
	write_witness
	save_keys
}

restart_host() {
	say 'At a shutdown, the daemons announce that they stop'
	cloudlab shutdown h2
	until_true grep 'marked itself d' "$LAB/h1/agent/ceph/log/cluster.log"
	intact
	cloudlab poweron h2
	until_true prints '3 up' admin h1 ceph osd stat
	until_true prints 'renamed .*used by Ceph' berth storage disks h2
}

lost_state() {
	say 'A state without the resource stops nothing, and adopts the cluster on request'
	local fsid before id files
	files=$(berth volume status -t '{{.state.id}}' files)
	fsid=$(storage fsid) before=$(daemons h1 h2 h3) id=$(berth volume status -t '{{.state.id}}' data)
	berth operator snapshot restore -yes "$LAB/before.snap"
	cloudlab stop h1 agent
	cloudlab start h1 agent
	for host in h1 h2 h3; do until_true prints "adopt $fsid" berth storage disks $host; done
	refused 'no host has an empty disk' berth storage enable -yes
	intact
	show berth storage enable -yes -adopt "$fsid" -osd-memory 896MiB -network 198.51.100.0/24
	show berth volume create -pool ceph -content disk -adopt "$id" data
	until_true prints "$files" berth volume pools
	show berth volume create -pool ceph -shared -adopt "$files" files
	[ "$(daemons h1 h2 h3)" = "$before" ] || fail 'a daemon was restarted'
	until_true disks_up 3
}

lost_disk() {
	say 'A disk fails'
	mv "$LAB/h3/disks/a" "$LAB/failed"
	cloudlab on h3 sh -c "kill -9 \$(cat $LAB/h3/agent/ceph/osd/*/daemon.pid)"
	until_true prints 'h3 .* down .*the disk is missing' berth storage status
	show berth storage status
	intact
	no_loss
}

replace() {
	say 'Maintenance waits until the disk is replaced'
	berth apply -f - <<-END
		job "patch" {
		  type = "batch"
		  parameters {}
		  group "host" {
		    task "true" {
		      driver = "exec"
		      config { command = "/bin/true" }
		    }
		  }
		}
	END
	berth node maintain start -yes -detach -stable-for 1s -job patch patch h2
	until_true prints 'Ceph cannot spare osd' berth node maintain status patch
	add_disk h3 b
	show berth storage enable -yes h3
	show berth storage remove -yes h3:a
	until_true disks_up 3
	show berth node maintain status -monitor patch

	say 'A working disk is removed only once its data has another place'
	berth storage remove -yes -detach h3:b
	until_true prints '3 copies need disks on 3 hosts' berth storage status
	add_disk h3 c
	show berth storage enable -yes h3
	show berth storage remove h3:b
	until_true disks_up 3
	prints 'b .*has data \(Ceph OSD' berth storage disks h3 || fail 'the removed disk has lost its label'
	intact
	no_loss
}

lost_host() {
	say 'A host that is down is removed, and joins again after a wipe'
	avoid h3
	cloudlab poweroff h3
	until_true berth storage remove -yes -detach h3
	until_true prints '^2$' berth storage status -t '{{len .monitors}}'
	intact
	cloudlab poweron h3
	until_true prints '^2$' berth storage status -t '{{len .hosts}}'
	[ -z "$(daemons h3)" ] || fail 'the removed host still runs Ceph'
	show berth storage enable -yes -wipe h3:c
	until_true disks_up 3
	intact
}

delete() {
	say 'The cluster is deleted only once it is empty'
	until_true mount_files
	echo precious | dd of="$LAB/files/foreign" conv=fsync status=none
	berth delete -yes storage_pool ceph
	sleep 30 # the leader looks for data
	refused 'holds data' berth delete -yes ceph default
	intact
	admin h1 rbd rm --no-progress witness
	sleep 45 # the leader looks again
	refused 'holds data' berth delete -yes ceph default
	rm "$LAB/files/foreign"
	umount "$LAB/files"
	until_true berth delete -yes ceph default
	until_true mentions 'not enabled' berth storage status
	[ -z "$(daemons h1 h2 h3)" ] || fail 'Ceph is still running'
	show berth storage disks
}

# Each of these needs a new lab.
growth() { run guards one_host files grow lost_state start_writers gang lost_disk replace lost_host; }
repairs() { run three_hosts start_writers clock_skew lost_monitor reinstall stop_writers delete; }
outages() {
	run three_hosts start_writers site_power_cut rolling_maintenance site_shutdown full_disk dead_mount host_power_cut restart_host drain storage_network
}

run() { for step; do "$step"; done; }
run "${@:?name the steps}"
say 'Done'
