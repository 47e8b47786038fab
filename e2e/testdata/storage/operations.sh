# Operations on a Ceph cluster of three hosts: racks, SMART, a recovery, a maintenance, an upgrade and the
# failover of the S3 endpoint.
# Usage: cloudlab run bash operations.sh [STEP...]
# shellcheck shell=bash source=e2e/cloudlab/ceph.sh
. cloudlab/ceph.sh
LIMIT=900 INTERVAL=2

intact() { s3 photos get s3://photos/witness - | cmp - "$LAB/witness" || fail 'the data has changed'; }
# flagged HOSTS succeeds if exactly these hosts have the flag noout.
flagged() { [ "$(admin h1 ceph osd dump -f json | grep -o '"h[0-9]":\["noout"\]' | cut -d'"' -f2 | sort | paste -sd' ')" = "$1" ]; }

set_rack() {
	echo "agent { meta = { rack = \"$2\" } }" >"$LAB/$1/agent.d/rack.hcl"
	cloudlab stop "$1" agent
	cloudlab start "$1" agent
	until_true prints "^ready $2\$" berth node status -t '{{.status}} {{.meta.rack}}' "$1"
}

# install replaces the daemons' programs with copies, as a package upgrade does.
install() {
	for program in ceph-mon ceph-mgr ceph-osd radosgw; do
		cp "$(original $program)" "$LAB/usr/new"
		mv "$LAB/usr/new" "$LAB/usr/bin/$program"
	done
}

setup() {
	mkdir -p "$LAB/usr/bin"
	ln -s "$(prefix_of ceph-osd)"/{lib,share} "$LAB/usr/"
	install
	ln -s "$LAB"/usr/bin/ceph-* "$LAB/bin/"
	use_gateway "$LAB/usr/bin/radosgw"
	# Files have no SMART data, so this answers for h2's disk.
	cat >"$LAB/bin/smartctl" <<-END
		#!/bin/sh
		case "\$*" in *h2/disks*) echo '{"smart_status": {"passed": false}}' && exit 8 ;; esac
		exec $(command -v smartctl) "\$@"
	END
	chmod +x "$LAB/bin/smartctl"
	for host in h1 h2 h3; do add_disk $host a; done
}

racks() {
	say 'Copies need three racks'
	refused 'h1 has no rack' berth storage enable -yes -failure-domain rack
	set_rack h1 a
	set_rack h2 b
	set_rack h3 b
	refused 'only in a and b' berth storage enable -yes -failure-domain rack

	say 'A cluster with a bucket grows from one host to three racks'
	show berth storage enable -yes -osd-memory 896MiB h1
	berth apply -wait 15m -f - <<<'bucket "photos" { quota = "1GiB" }'
	s3_login photos photos
	head -c 20M /dev/urandom >"$LAB/witness"
	s3 photos put "$LAB/witness" s3://photos/witness
	show berth storage enable -yes
	set_rack h3 c
	berth storage enable -yes -failure-domain rack | tee "$LAB/out"
	grep -q '3 copies in different racks' "$LAB/out" || fail 'the racks are not reported'
	prints 'rack _c' admin h1 ceph osd tree || fail 'Ceph does not know the racks'
	omits 'crush_rule 0|replicated size [12]' admin h1 ceph osd pool ls detail || fail 'a pool lacks a copy, or ignores the racks'
	set_rack h3 a
	until_true prints 'h3 has moved from rack c to a, which leaves too few' berth storage status
	set_rack h3 c
	until_true disks_up 3
	intact
}

smart() {
	say 'A disk announces its failure'
	until_true prints 'disk h2:a reports that it is about to fail' berth storage status
	metrics | grep '^berth_ceph_' | tee "$LAB/out"
	for line in 'disk_smart{disk="a",host="h1",state="unknown"} 1' 'disk_smart{disk="a",host="h2",state="failing"} 1' 'health{health="degraded"} 1' available_bytes; do
		grep -qF "berth_ceph_$line" "$LAB/out" || fail "the metrics lack $line"
	done
}

recovery() {
	say 'A recovery shows its progress'
	mv "$LAB/h3/disks/a" "$LAB/away"
	cloudlab on h3 sh -c "kill \$(cat $LAB/h3/agent/ceph/osd/*/daemon.pid)"
	until_true prints 'Recovery +waiting for a disk' berth storage status
	admin h1 rados -p rbd bench 600 write -b 4096 --max-objects 300 --no-cleanup >/dev/null
	admin h1 ceph config set osd osd_recovery_sleep 1
	admin h1 ceph config set osd osd_recovery_max_active 1
	admin h1 ceph config set osd osd_recovery_sleep_hdd 1
	mv "$LAB/away" "$LAB/h3/disks/a"
	output_of prints 'Recovery +[1-9][0-9]?% done' berth storage status
	for option in osd_recovery_sleep osd_recovery_max_active osd_recovery_sleep_hdd; do admin h1 ceph config rm osd $option; done
	until_true disks_up 3
	until_true prints '^berth_ceph_recovery_copies.state="missing". 0' metrics
	intact
}

maintenance() {
	say "A host in maintenance keeps its data. Berth clears its own flag, even if its state has no record of it"
	berth apply -f - <<-END
		job "patch" {
		  type = "batch"
		  parameters {}
		  group "host" {
		    task "wait" {
		      driver = "exec"
		      config {
		        command = "/bin/sleep"
		        args    = ["3600"]
		      }
		    }
		  }
		}
	END
	berth operator snapshot save "$LAB/before.snap"
	admin h1 ceph osd set-group noout h1
	berth node maintain start -yes -detach -stable-for 1s -job patch patch h2
	until_true flagged 'h1 h2'
	until_true prints 'h2 .*noout' berth storage status
	berth operator snapshot restore -yes "$LAB/before.snap"
	until_true flagged h1
	admin h1 ceph osd unset-group noout h1
}

restarts() { grep -h 'restarting Ceph daemons' "$LAB"/h?/agent.log | sort | sed -E 's/.*type.{1,3}(mon|mgr|osd|rgw).*/\1/' | paste -sd' '; }
upgraded() { [ "$(restarts | wc -w)" -ge 12 ] && omits '^Upgrade' berth storage status; }

upgrade() {
	say "After a package upgrade, the daemons restart in Ceph's order"
	install
	output_of prints 'Upgrade +.* on h' berth storage status
	LIMIT=1800 until_true upgraded
	[ "$(restarts)" = 'mon mon mon mgr mgr mgr osd osd osd rgw rgw rgw' ] || fail "the order was: $(restarts)"
	omits '[23] osds down' cat "$LAB"/h?/agent/ceph/log/cluster.log || fail 'two hosts were down together'
	until_true disks_up 3
	intact
}

endpoint() {
	say 'The endpoint leaves a host that has lost power'
	local first
	first=$(bucket_item photos endpoint) && first=h${first:15:1}
	avoid "$first"
	cloudlab poweroff "$first"
	until_true prints "^http://192.0.2.[^${first#h}]:7480" bucket_item photos endpoint
	s3_login photos photos
	intact

	say 'A load balancer gives the gateways one address'
	berth apply -wait 15m -f "$examples/s3-endpoint.hcl"
	berth storage enable -yes -detach -s3-endpoint http://192.0.2.100:8080
	until_true prints 192.0.2.100 bucket_item photos endpoint
	s3_login photos photos
	until_true s3 photos put "$LAB/witness" s3://photos/witness
	intact
}

[ $# -gt 0 ] || set -- setup racks smart recovery maintenance upgrade endpoint
for step; do "$step"; done
say 'Done'
