# The steps of hosts.sh that inject faults while tasks write numbered records to RBD and to CephFS.
# shellcheck shell=bash
writers=(rbd cephfs)

# collect keeps the acknowledgments, because an agent may delete the logs of old allocations.
collect() { records 'h?' "$1" acknowledged | sort -u -o "$LAB/$1.acknowledged" - "$LAB/$1.acknowledged"; }
# progress HOST TASK waits for more acknowledgments. HOST may be a pattern.
progress() { until_true has_acknowledged "$1" "$2" $(($(records "$1" "$2" acknowledged | wc -l) + 3)); }
running() { berth alloc status -filter "job == \"$1\" and status == \"running\"" -t "{{range .}}{{.$2}} {{end}}" | xargs -rn 1; }
# stored prints the records on a task's volume. A failed write can leave zeros at the end of a file.
stored() { berth alloc exec "$(running "$1" id | sed -n 1p)" sh -c 'cat /data/*-*' | tr '\0' '\n'; }
metadata_server() { storage filesystem.active | grep -x 'h[123]'; }
writers_on() { records "$1" cephfs acknowledged | cut -d' ' -f2 | sort -u; }
has_new_writer() { writers_on "$1" | grep -vxF "$2"; }
# mount_files mounts the whole filesystem as the administrator.
mount_files() { mkdir -p "$LAB/files" && admin h1 ceph-fuse "$LAB/files" >&2; }
fuse_of() { cloudlab on "$1" pgrep -x ceph-fuse; }

# no_loss waits until the writers work, and fails if an acknowledged record is missing.
no_loss() {
	local task
	for task in "${writers[@]}"; do
		progress 'h?' "$task"
		collect "$task"
		output_of stored "$task" >"$LAB/stored"
		none_lost "$task" "$LAB/$task.acknowledged" "$LAB/stored"
	done
}

# whole waits until all daemons and nodes are back.
whole() {
	until_true prints '^xxx$' berth node status -t '{{range .}}{{if eq .status "ready"}}x{{end}}{{end}}'
	until_true prints '3 up' admin h1 ceph osd stat
	until_true disks_up 3
}

start_writers() {
	say 'Tasks write numbered records'
	touch "$LAB"/{rbd,cephfs}.acknowledged
	show berth apply -wait 10m -f testdata/storage/records.hcl
	for host in h1 h2 h3; do progress $host cephfs; done
	no_loss
	berth alloc exec "$(running cephfs id | sed -n 1p)" sh -c 'cat /proc/mounts; env' >"$LAB/visible"
	! grep -Ff "$LAB/keys" "$LAB/visible" || fail 'a task sees a key'
	cloudlab on h1 pgrep -af ceph >"$LAB/visible"
	! grep -Ff "$LAB/keys" "$LAB/visible" || fail 'a command line has a key'
}

gang() {
	say 'A gang on two hosts resumes from a shared checkpoint'
	show berth apply -wait 10m -f "${examples:?}/../training/checkpoints.hcl" -var pool=ceph
	show berth job wait -timeout 10m resume
	until_true prints '^attempt 2: rank 1 starts after step 3$' output 'h?' train
	berth job stop -purge -yes resume
	until_true berth volume delete -yes -purge checkpoints
}

dead_mount() {
	say 'A mount whose client has crashed or was evicted is replaced'
	local before
	if before=$(fuse_of h2); then # the kernel's client cannot crash
		cloudlab on h2 kill -9 "$before"
		until_true omits "^$before\$" fuse_of h2
		progress h2 cephfs
	fi
	before=$(writers_on h3)
	admin h1 ceph tell mds.berth:0 client evict client_metadata.hostname=h3
	until_true has_new_writer h3 "$before"
	no_loss
}

host_power_cut() {
	say 'The hosts of the RBD writer and of the metadata server lose power, in turn'
	local host
	for host in $({ output_of running rbd node_name && output_of metadata_server; } | uniq); do
		avoid "$host"
		cloudlab poweroff "$host"
		for task in "${writers[@]}"; do progress "h[!${host#h}]" "$task"; done
		until_true prints "the monitor on $host is down" berth storage status
		cloudlab poweron "$host"
		avoid none
		whole
		no_loss
	done
}

rolling_maintenance() {
	say 'A maintenance reboots every host'
	local host
	berth node maintain start -yes -detach -stable-for 1s -reboot -all reboots
	for host in h1 h2 h3; do
		until_true compgen -G "$LAB/reboot-h?"
		host=$(basename "$LAB"/reboot-h?) && rm "$LAB/$host" && host=${host#reboot-}
		prints '3 up' admin "$host" ceph osd stat || fail "$host reboots while a disk is down"
		until_true prints "\"$host\":\\[\"noout" admin "$host" ceph osd dump -f json >/dev/null
		for task in "${writers[@]}"; do collect "$task"; done
		cloudlab shutdown "$host"
		cloudlab poweron "$host"
	done
	show berth node maintain status -monitor reboots
	whole
	no_loss
}

drain() {
	say 'A drain waits until Ceph can spare the host, and its data stays in place while it is down'
	show berth node drain h3
	refused 'h3, which also runs Ceph, is drained' berth node drain -deadline 1s -ignore-system h2
	avoid h3
	cloudlab shutdown h3
	until_true prints 'h3 .*noout' berth storage status
	berth node drain -disable h2
	berth node drain -disable h3
	refused 'Ceph cannot spare osd' berth node drain -deadline 1s -ignore-system h2
	berth node drain -disable h2
	cloudlab poweron h3
	avoid none
	whole
	until_true omits noout berth storage status
	no_loss
}

site_power_cut() {
	say 'After a power cut of the site, Ceph starts without a server, and finds a renamed disk'
	# For the next steps. The hosts share this kernel, so the command only leaves a request.
	echo "agent {
	  repair { reboot_command = [\"/bin/sh\", \"-c\", \"touch $LAB/reboot-\$(hostname)\"] }
	}" >"$LAB/config/reboot.hcl"
	for host in h1 h2 h3; do cloudlab poweroff $host; done
	for task in "${writers[@]}"; do collect "$task"; done
	mv "$LAB/h2/disks/a" "$LAB/h2/disks/renamed"
	for host in h1 h2 h3; do cloudlab boot $host && cloudlab start $host agent; done
	until_true cloudlab on h2 pgrep ceph-osd
	intact
	until_true mount_files
	find "$LAB/files" -path '*/live/files/*-*' -exec cat {} + | tr '\0' '\n' >"$LAB/stored"
	umount "$LAB/files"
	none_lost 'cephfs, without a server' "$LAB/cephfs.acknowledged" "$LAB/stored"
	for host in h1 h2 h3; do cloudlab start $host server; done
	until_true prints 'renamed .*used by Ceph' berth storage disks h2
	whole
	no_loss
}

site_shutdown() {
	say 'The last host of the site shuts down, although its writers wait for Ceph'
	local host
	for host in h1 h2 h3; do
		timeout 600 cloudlab shutdown $host || [ $? -ne 124 ] || fail "the shutdown of $host hangs"
	done
	for host in h1 h2 h3; do cloudlab poweron $host; done
	whole
	no_loss
}

storage_network() {
	say 'Ceph uses only the storage network, and outlives the loss of a link to it'
	for map in mon osd fs; do omits '192\.0\.2\.' admin h1 ceph $map dump || fail 'a daemon uses the other network'; done
	# The writer of a block volume could not be stopped without the link; see the limits in docs/operate/ceph.md.
	berth node drain -ignore-system h1
	berth node drain -disable h1
	progress 'h[23]' rbd
	cloudlab cut h1 eth2
	until_true prints 'h1 .* down' berth storage status
	show berth storage status
	progress h2 cephfs
	until_true prints 'the monitor on h1 is down' berth storage status
	until_true prints '^h[23]$' metadata_server
	show berth node drain -deadline 1s -ignore-system h1 # although its own agent cannot ask Ceph
	berth node drain -disable h1
	cloudlab heal h1 eth2
	whole
	no_loss
}

# set_limits sets the shares of a disk at which Ceph warns, stops moving data to it, and blocks writes.
set_limits() {
	for limit in nearfull backfillfull full; do admin h1 ceph osd "set-$limit-ratio" "$1" && shift; done
}

full_disk() {
	say 'A full disk blocks writes until there is space again, but no deletions'
	local image tree
	berth volume create -pool ceph -size 16MiB -content disk old-image
	berth volume create -pool ceph -size 16MiB -shared old-tree
	for name in old-image old-tree; do berth volume snapshot create $name last; done
	image=$(berth volume status -t '{{.state.id}}' old-image) tree=$(berth volume status -t '{{.state.id}}' old-tree)
	set_limits 0.001 0.002 0.003
	until_true prints 'a disk is full, so writes are blocked' berth storage status
	[ "$(storage health)" = unavailable ] || fail 'a full cluster is not unavailable'
	refused 'MiB left|one of its disks is full' berth volume create -pool ceph -size 16MiB -content disk late
	refused 'MiB left|pool is full' berth volume create -pool ceph -size 16MiB -shared late
	for name in old-image old-tree; do refused 'MiB left|pool is full' berth volume snapshot create $name late; done
	show berth volume snapshot delete old-tree last
	for name in old-image old-tree; do show berth volume delete -yes -purge $name; done
	until_true omits "$image" admin h1 rbd ls
	until_true mount_files
	until_true omits "$tree" find "$LAB/files" -maxdepth 3
	umount "$LAB/files"
	set_limits 0.85 0.9 0.95
	whole
	until_true berth volume create -pool ceph -size 16MiB -content disk late
	berth volume delete -yes -purge late
	no_loss
}

restart_monitor() { cloudlab on "$1" kill "$(cat "$LAB/$1/agent/ceph/run/mon.pid")"; }

clock_skew() {
	say "A monitor's clock is ahead"
	cat >"$LAB/bin/ceph-mon" <<-END
		#!/bin/sh
		export DONT_FAKE_MONOTONIC=1 FAKETIME=+1s LD_PRELOAD=$(echo "$(prefix_of faketime)"/lib/*/faketime/libfaketimeMT.so.1)
		exec $(original ceph-mon) "\$@"
	END
	chmod +x "$LAB/bin/ceph-mon"
	restart_monitor h3
	until_true prints 'the clock of h3 differs' berth storage status
	rm "$LAB/bin/ceph-mon"
	restart_monitor h3
	until_true omits 'MON_(CLOCK|DOWN)' berth storage status
	no_loss
}

lost_monitor() {
	say "A monitor's store is damaged, and is rebuilt once it has been deleted"
	echo damaged >"$LAB/h2/agent/ceph/mon/store.db/CURRENT"
	restart_monitor h2
	until_true prints 'the monitor on h2 is down' berth storage status
	until_true prints 'h2 .*ceph-mon' berth storage status
	show berth storage status
	no_loss
	rm -r "$LAB/h2/agent/ceph/mon"
	until_true omits 'MON_DOWN' berth storage status
	whole
}

reinstall() {
	say 'A reinstalled host inherits nothing, and joins again after a wipe'
	local old disk
	old=$(berth node status -t '{{.id}}' h3) disk=$(berth storage status -t '{{range .hosts}}{{if eq .name "h3"}}{{range .disks}}{{.name}}{{end}}{{end}}{{end}}')
	avoid h3
	cloudlab poweroff h3
	for task in "${writers[@]}"; do collect "$task"; done
	rm -r "$LAB"/h3/{agent,agent.d}
	cloudlab boot h3
	cloudlab start h3 server
	cloudlab on h3 berth cluster join -name h3 -config-dir "$LAB/h3/agent.d" -data-dir "$LAB/h3/agent" "$(output_of berth cluster token create -t '{{.secret}}')"
	cloudlab start h3 agent
	until_true prints 'h3 .*was reinstalled' berth storage status
	show berth storage status
	refused 'an earlier node of this name belongs to the cluster' berth storage enable -yes -wipe "h3:$disk" "h3:$disk"
	until_true berth node remove -yes "$old"
	show berth storage remove -yes h3
	show berth storage enable -yes -wipe "h3:$disk" "h3:$disk"
	avoid none
	whole
	no_loss
}

stop_writers() {
	for task in "${writers[@]}"; do berth job stop -purge -yes "$task"; done
	for task in "${writers[@]}"; do until_true berth volume delete -yes -purge "$task"; done
}
