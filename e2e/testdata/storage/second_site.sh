# Two clusters with one host and one OSD each: eu on h1 runs its own Ceph, and us on h2 uses an external one.
# A VM writes numbered records to two disks, of which the second is encrypted.
# Usage: CLOUDLAB_HOSTS=2 CLOUDLAB_EMPTY=1 cloudlab run bash second_site.sh STORAGELAB IMAGE [STEP...]
# shellcheck shell=bash source=e2e/cloudlab/ceph.sh
. cloudlab/ceph.sh
unset BERTH_ADDR BERTH_TOKEN BERTH_CACERT
LIMIT=900 INTERVAL=2 storagelab=$1 image=$2
shift 2
declare -A hosts=([eu]=h1 [us]=h2)

eu() { cloudlab on h1 berth -context eu "$@"; }
us() { cloudlab on h2 berth -context us "$@"; }
# field REGION REPLICATION FIELD prints a field of a replication's status.
field() { $1 replication list -t "{{range .}}{{if eq .name \"$2\"}}{{.status.details.$3}}{{end}}{{end}}"; }
# alerts REGION prints the problems of replications as "SEVERITY SUMMARY".
alerts() { $1 health -t '{{range .problems}}{{if eq .kind "replication"}}{{.severity}} {{.summary}}{{"\n"}}{{end}}{{end}}' || [ $? -lt 3 ]; }
has_copy() { prints '^berth-round-' field "$1" "$2" copy_id; }

create_cluster() {
	local region=$1 host=${hosts[$1]} token
	mkdir -p "$LAB/$host"/{server,agent}.d
	echo "region = \"$region\"" | tee "$LAB/$host"/{server,agent}.d/region.hcl >/dev/null
	$region cluster init -name "$host" -config-dir "$LAB/$host/server.d" -data-dir "$LAB/$host/server" >/dev/null
	cloudlab start "$host" server
	token=$(output_of "$region" cluster token create -t '{{.secret}}')
	$region cluster join -name "$host" -config-dir "$LAB/$host/agent.d" -data-dir "$LAB/$host/agent" "$token" >/dev/null
	cloudlab start "$host" agent
	until_true prints '^ready$' "$region" node status -t '{{range .}}{{.status}}{{end}}'
}

# follow REGION VM NAME waits until a VM has written records, and keeps its console as $LAB/NAME.
follow() {
	local alloc
	alloc=$(output_of prints '^[0-9a-f-]{36}$' "$1" vm status -t '{{.alloc_id}}' "$2")
	until_true grep -q acknowledged "$LAB/${hosts[$1]}/agent/allocs/$alloc/logs" -r
	ln -f "$LAB/${hosts[$1]}/agent/allocs/$alloc"/logs/vm-*.stdout.0 "$LAB/$3"
	# Each call follows a copy, a switchover or a failover, so no generation ID may repeat.
	output_of prints '^[0-9a-f-]{36}$' "$1" vm status -t '{{.hardware.generation_id}}' "$2" >>"$LAB/generations"
	[ -z "$(sort "$LAB/generations" | uniq -d)" ] || fail "$3 has the generation ID of an earlier VM"
}
# lines NAME WORD prints the records that a console has as "WORD NUMBER WRITER".
lines() { tr -d '\r' <"$LAB/$1" | awk -v word="$2" '$1 == word && NF == 3 && length($3) == 8 { print $2, $3 }'; }

# checkpoint REGION NAME copies the VM, and saves the records that the console NAME had acknowledged before.
checkpoint() {
	lines "$2" acknowledged >"$LAB/copied"
	show "$1" replication sync db
}

# has_all NAME FILE fails unless a VM has found the records in a file, on disks that are of one instant.
has_all() {
	local log data
	read -r _ log data < <(tr -d '\r' <"$LAB/$1" | grep '^counts ')
	((log == data || log == data + 1)) || fail "the disks of $1 are out of step: $log and $data records"
	lines "$1" found >"$LAB/found"
	none_lost "$1" "$2" "$LAB/found"
}

# mirrored succeeds if both sites run rbd-mirror.
mirrored() { for region in eu us; do prints '^pool_mirror/ceph +ready' $region describe pool_mirror ceph || return; done; }

pair() {
	local monitor key
	say 'Two sites pair their pools'
	create_cluster eu
	create_cluster us
	add_disk h1 a
	mkdir "$LAB/ceph"
	read -r monitor key < <("$storagelab" ceph "$LAB/ceph" 192.0.2.254) || fail 'Ceph did not start'
	us var put ceph key="$key"
	us apply -f "$examples/ceph.hcl" -var monitor="$monitor"
	us var put ceph-peer user=peer key="$key" # of another user
	eu storage enable -yes -osd-memory 896MiB
	us peer join "$(eu peer token us)"
	eu apply -detach -f "$examples/mirror.hcl" -var peer=us
	until_true prints 'us refuses: storage pool "ceph" is not mirrored' eu describe pool_mirror ceph
	show us apply -wait 10m -f "$examples/mirror.hcl" -var peer=eu -var credentials=default/ceph-peer
	until_true prints "cannot read the peer's Ceph pool" eu describe pool_mirror ceph
	us var put ceph-peer user=peer key="$(ceph -c "$LAB/ceph/ceph.conf" auth get-or-create-key client.peer mon 'profile rbd-mirror-peer' osd 'profile rbd pool=rbd')"
	until_true mirrored
}

replicate() {
	say 'A VM is copied on a schedule'
	eu image import records "$image"
	show eu apply -detach -f "$examples/replication.hcl" -var image=records -var root=64MiB -var data=8MiB -var schedule='@every 1m'
	local copy deadline=$((SECONDS + LIMIT))
	until has_copy eu db; do
		for region in eu us; do omits . alerts $region || fail "the first copy raises an alert at $region"; done
		((SECONDS < deadline)) || fail "no first copy: $(eu replication list 2>&1)"
		sleep 10
	done
	follow eu db first
	copy=$(output_of has_copy us db)
	until_true omits "$copy" has_copy us db
	show us replication list
	eu apply -detach -f - <<<$'replication "db" {\nvm = "db"\nschedule = "@every 1h"\n}'
	prints '^db\._state ' us volume list || fail "us lacks the VM's TPM state"
	mentions 'not found|no VM' us vm status db || fail 'the VM exists at the standby site'
	refused 'standby copy' us volume snapshot create db.data
	refused 'standby copy' us volume create -clone db.data torn
	refused 'is replicated' eu vm delete -yes db
	refused 'has data' us delete -yes replication db
	refused 'has not diverged' us replication discard -yes db
}

rehearse() {
	say 'A rehearsal starts from the copy, while the original keeps running'
	checkpoint eu first
	show us replication rehearse db
	follow us db-rehearsal rehearsal
	has_all rehearsal "$LAB/copied"
	checkpoint eu first
	us vm delete -yes db-rehearsal
}

resize() {
	say 'A disk grows'
	eu vm disk grow db log 12MiB
	checkpoint eu first
	[ "$(us volume status -t '{{.state.size_mib}}' db.log)" = 12 ] || fail 'the copy has not grown'
}

# switch FROM TO OLD NEW moves the VM, whose consoles are OLD and NEW.
switch() {
	show "$2" replication switchover -yes db
	follow "$2" db "$4"
	lines "$3" acknowledged >"$LAB/acknowledged"
	has_all "$4" "$LAB/acknowledged"
	mentions 'not found|no VM' "$1" vm status db || fail "$1 still has the VM"
	checkpoint "$2" "$4"
}

switchover() {
	say 'A switchover loses nothing, even if both servers crash during it'
	us replication switchover -yes db &
	until_true prints 'demoting|standby' field eu db role
	for host in h1 h2; do SIGNAL=KILL cloudlab stop $host server; done
	for host in h1 h2; do cloudlab start $host server; done
	wait $! || true
	until_true prints '^(connected|slow)$' us peer list -t '{{range .}}{{.state}}{{end}}'
	until_true mirrored
	switch eu us first second
	prints '12 ?MiB' us vm disk list db || fail 'the disk has lost its size'
}

back() {
	say 'The way back'
	switch us eu second third
}

failover() {
	say 'eu loses power, and us takes over only on command'
	checkpoint eu third
	cloudlab poweroff h1
	until_true mentions 'not connected' us replication list
	[ "$(field us db role)" = standby ] || fail 'us has failed over by itself'
	refused 'not connected' us replication switchover -yes db
	show us replication failover -yes db
	us replication failover -yes db
	follow us db fourth
	has_all fourth "$LAB/copied"
}

diverge() {
	say 'eu returns. Both sites keep their data until one discards it'
	cloudlab poweron h1
	for region in eu us; do until_true prints true field $region db diverged; done
	show eu replication list
}

discard() {
	for region in eu us; do until_true prints '^critical .*db has diverged' alerts $region; done
	refused 'diverged' us replication sync db
	refused 'diverged' eu replication switchover -yes db
	until_true prints '^running$' eu vm status -t '{{.state}}' db
	show eu replication discard -yes db
	until_true has_copy eu db
	switch us eu fourth fifth
	until_true prints '^4$' count_images
	for region in eu us; do until_true omits . alerts $region; done
	eu delete -yes replication db
	eu vm delete -yes db
	until_true omits db us volume list
}
# count_images counts the images at us that are not rehearsals.
count_images() {
	for name in root log data _state; do
		rbd -c "$LAB/ceph/ceph.conf" ls | grep "$(us volume status -t '{{.state.id}}' db.$name)" | grep -v '\.branch$'
	done | wc -l
}

# notes REGION COMMAND runs a command in a job that has the volume "notes" at /data, and prints its output.
notes() {
	local name=notes-$RANDOM
	$1 apply -f - >&2 <<-END
		job "$name" {
		  type = "batch"
		  group "g" {
		    volume "notes" {}
		    task "t" {
		      driver = "exec"
		      config {
		        command = "/bin/sh"
		        args    = ["-ec", "cd /data; $2; echo done"]
		      }
		      volume_mount {
		        volume      = "notes"
		        destination = "/data"
		      }
		    }
		  }
		}
	END
	output_of prints 'done' "$1" job logs "$name" >/dev/null
	$1 job logs "$name"
	$1 job stop -yes -purge "$name" >&2
}

volume() {
	say 'A volume replicates only into an allowed namespace, and a revert reaches its copy'
	local spec='replication "notes" { volume = "notes" }'
	local -A red
	for region in eu us; do
		$region namespace apply red
		red[$region]=$($region token create -t '{{.secret}}' red admin:red)
	done
	eu volume create -token "${red[eu]}" -n red -pool ceph -size 300MiB notes
	eu apply -token "${red[eu]}" -n red -detach -f - <<<"$spec"
	until_true mentions 'does not allow namespace "red"' eu replication list -token "${red[eu]}" -n red

	eu volume create -pool ceph -size 300MiB original
	eu volume create -clone original notes # rbd-mirror cannot copy a clone as it is
	notes eu 'echo kept >note'
	eu volume snapshot create notes good
	eu apply -wait 15m -f - <<<"$spec"
	notes eu 'echo wrong >note'
	eu replication sync notes
	until_true eu volume snapshot revert -yes notes good
	refused 'is replicated' eu volume delete -yes notes
	refused 'permission|denied|may not' us replication failover -token "${red[us]}" -n default -yes notes
	omits '^(volume|replication) "notes"' us get all -o hcl || fail 'the export of a standby would create an empty original'
	prints '^replication "notes"' eu get all -o hcl || fail 'the export of the primary lacks the replication'
}

move() {
	show us replication switchover -yes notes
	prints '^kept$' notes us 'cat note' || fail 'us does not have the reverted content'
	prints good us volume status notes || fail 'the snapshot was lost'
}

recreate() {
	say 'Deleting a replication at the primary deletes only the copy, and a namesake inherits nothing'
	us replication sync notes
	us delete -yes replication notes
	prints '^kept$' notes us 'cat note' || fail 'the primary has lost its data'
	until_true us volume delete -yes notes
	us volume create -pool ceph -size 300MiB notes
	notes us 'echo new >note'
	us apply -wait 15m -f - <<<'replication "notes" { volume = "notes" }'
	[ "$(eu volume status -t '{{.state.id}}' notes)" = "$(us volume status -t '{{.state.id}}' notes)" ] || fail 'eu still has the old copy'
}

undo() {
	say 'A failover is undone while the primary is running'
	mentions 'us is reachable' eu replication failover -yes notes || fail 'the failover gave no warning'
	notes eu 'echo mistake >note'
	eu replication discard -yes notes
	until_true has_copy eu notes
}

fence() {
	say "Copies continue after a fence has cut off the peer's rbd-mirror"
	local client
	client=$(output_of prints '192\.0\.2\.1:' rbd -c "$LAB/ceph/ceph.conf" status "berth.ceph.$(us volume status -t '{{.state.id}}' notes)")
	ceph -c "$LAB/ceph/ceph.conf" osd blocklist add "$(grep -Eo -m1 '192[0-9.:/]+' <<<"$client")"
	us replication sync notes
}

repair() {
	say 'Copies continue after the pools were paired again'
	eu delete -yes pool_mirror ceph
	until_true omits berth-peer admin h1 ceph auth ls
	eu apply -wait 10m -f "$examples/mirror.hcl" -var peer=us
	notes us 'echo newer >note'
	until_true us replication sync notes
}

tenant() {
	say 'A second tenant replicates a volume of the same name, once both sites allow it'
	local token
	token=$(eu token create -t '{{.secret}}' alice admin:red)
	sed 's/"default"]/"default", "red"]/' "$examples/mirror.hcl" >"$LAB/mirror.hcl"
	eu apply -f "$LAB/mirror.hcl" -var peer=us
	eu apply -token "$token" -n red -detach -f - <<<'replication "notes" { volume = "notes" }'
	until_true prints 'us refuses.*does not allow namespace "red"' eu replication list -n red
	us apply -f "$LAB/mirror.hcl" -var peer=eu -var credentials=default/ceph-peer
	eu replication sync -token "$token" -n red notes
	[ "$(us volume status -n red -t '{{.state.id}}' notes)" != "$(us volume status -t '{{.state.id}}' notes)" ] || fail 'the tenants share a copy'
}

abandon() {
	say 'A site that has taken over ends the replication without the other'
	cloudlab poweroff h2
	ip address delete 192.0.2.254/24 dev underlay # and its Ceph
	show eu replication failover -yes notes
	eu delete -yes replication notes
	until_true omits notes eu replication list
	prints '^newer$' notes eu 'cat note' || fail 'eu does not have the last copy'
}

[ $# -gt 0 ] || set -- pair replicate rehearse resize switchover back failover diverge discard volume move recreate undo fence repair tenant abandon
for step; do "$step"; done
say 'Done'
