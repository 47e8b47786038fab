# berth cluster check passes on a healthy lab, names each injected fault and no innocent host, and leaves nothing behind.
# shellcheck shell=bash source=e2e/cloudlab/lib.sh
. cloudlab/lib.sh

# check STATUS [ARGUMENT...] runs a check, which must exit with STATUS. Only a volume in an unavailable pool may remain.
check() {
	local status=0
	berth cluster check "${@:2}" >"$LAB/report" 2>"$LAB/warnings" || status=$?
	cat "$LAB/warnings" "$LAB/report"
	[ $status -eq "$1" ] || fail "the check exited with $status"
	tidy || grep -q 'cannot clean up yet.*pool files is unavailable' "$LAB/warnings" || fail "the check left its project behind"
}
reports() { for line; do grep -qE -- "$line" "$LAB/report" || fail "the report lacks: $line"; done; }
tidy() { omits berth-check berth namespace list && omits berth- berth volume list -A 2>/dev/null && omits check berth ps -A -a; }
problems() { berth health || [ $? -lt 3 ]; } # 1 and 2 mean that there are problems
busy() { prints berth-check berth namespace list && prints running berth alloc list -n berth-check; }
# drop HOST SELECTOR... makes the switch drop some packets of a host, by sending them to a device that is down.
drop() {
	tc qdisc add dev "$1-eth0" ingress
	tc filter add dev "$1-eth0" ingress protocol ip u32 "${@:2}" action mirred egress redirect dev sink
}
ip link add sink type ifb
rate='[0-9.]+ [MG]b/s' latency='[0-9.]+ ms' vm='(ok|emulated)'

mkdir "$LAB/backups"
printf 'agent {\n qemu {\n migration_min_port = 49152\n migration_max_port = 49159\n }\n}\n' >"$LAB/config/migration.hcl"
for host in h1 h2 h3; do
	mkdir "$LAB/$host/pool"
	cloudlab on $host mount --mkdir --bind "$LAB/$host/pool" /run/pool
	cloudlab stop $host agent
	cloudlab start $host agent
done
berth var put backups password=correct-horse
berth project create shop
berth apply -f - <<END
ovn "default" {}
storage_pool "files" {
  local { path = "/run/pool" }
  namespaces = ["shop"]
}
backup_target "default" {
  location    = "$LAB/backups"
  credentials = "default/backups"
  namespaces  = ["shop"]
}
END
for host in h1 h2 h3; do until_true prints . attribute $host ovn.datapath; done
for host in h1 h2 h3; do until_true prints "files .*$host" berth volume pools; done

say 'A healthy cluster passes'
check 0
reports "^VM with KVM +$vm +$vm +$vm" '^container, pinned cores +ok +ok +ok' "^network to the others +$rate.* $rate.* $rate" \
	"^pool files, synced write +$latency +$latency +$latency" "^pool local, synced write +$latency +$latency +$latency" \
	'^live migration +ok +ok +ok' '^backup and restore, target default +ok' 'passed, 3 hosts'
omits . find "$LAB/backups/berth-check/snapshots" -type f || fail 'a backup was left'
name=$(sed -n 's/^Check \(.*\): passed.*/\1/p' "$LAB/report")
omits 'correct-horse|berth_[0-9a-f]' berth cluster check -json "$name" || fail 'the report has a secret'

say 'A tenant can neither start a check nor read one'
tenant=$(berth project service-account create -n shop ci)
mentions 'permission denied' berth cluster check -token "$tenant"
mentions 'permission denied' berth cluster check -token "$tenant" "$name"

say 'Six faults at once: no KVM, a broken runtime, a read-only pool, blocked tunnel and migration ports, a lost backup target'
cloudlab stop h3 agent
cloudlab on h3 mount --bind /dev/null /dev/kvm || true # a host may have none
BERTH_AGENT_QEMU_ALLOW_EMULATION=false cloudlab start h3 agent
cloudlab on h2 mount --bind /bin/false "$(command -v runc)"
cloudlab on h1 mount -o remount,bind,ro /run/pool
drop h3 match ip protocol 17 0xff match ip dport 6081 0xffff
cloudlab on h2 iptables -I INPUT -p tcp --dport 49152:49159 -j REJECT
cloudlab on h1 sh -c "mount --bind '$LAB/backups' '$LAB/backups' && mount -o remount,bind,ro '$LAB/backups'"
until_true mentions 'h3.*KVM' berth health
check 1
reports "^VM with KVM +$vm +$vm +failed" '^h3: VM with KVM: .*(KVM|kvm)' \
	'^container, pinned cores +ok +failed +ok' '^h2: container, pinned cores: .*(runc|runtime)' \
	"^pool files, synced write +failed +$latency +$latency" '^h1: pool files, synced write: .*[Rr]ead-only' \
	"^network to the others +$rate +$rate +failed" 'UDP port 6081' \
	'^live migration +failed +failed +skipped' 'live migration: from h1 to h2: ' 'migration_min_port' \
	'^backup and restore, target default +failed' '^h1: backup and restore, target default: .*read-only' 'berth cluster check -node h1,h2,h3'
mentions 'h2.*container, pinned cores' berth health

say 'A maintenance keeps a host that fails out of service, until it is repaired'
cloudlab on h1 mount -o remount,bind,rw /run/pool
cloudlab on h1 umount "$LAB/backups"
cloudlab on h2 iptables -D INPUT -p tcp --dport 49152:49159 -j REJECT
tc qdisc delete dev h3-eth0 ingress
until_true tidy
mentions 'step check: cluster check .* did not pass: container, pinned cores on h2' berth node maintain start -yes -check -stable-for 0s gate h2
prints ineligible berth node status -t '{{.eligibility}}' h2
cloudlab on h2 umount "$(command -v runc)"
berth node maintain resume gate
prints '^eligible' berth node status -t '{{.eligibility}}' h2
omits 'h2.*has failed the test' problems || fail 'a later check has not resolved the problem'

say 'A path with a smaller MTU'
for host in h1 h2; do cloudlab stop $host agent && BERTH_AGENT_DRIVERS="exec" cloudlab start $host agent; done # the other tests have passed
until_true prints '^3$' berth node status -filter 'status == "ready"' -t '{{len .}}'
# Only the tunnels are affected, because the agents' own connections would hang too.
drop h2 match ip protocol 17 0xff match u16 1408 0xff80 at 2 # UDP packets of 1408 to 1535 bytes
check 1 -node h1,h2
reports "^network to the others +$rate +failed" 'packets of 14[0-9]{2} bytes are lost, and the largest that passes has 13[0-9]{2}' 'underlay_mtu'
tc qdisc delete dev h2-eth0 ingress

say 'A slow link'
tc qdisc add dev h1-eth0 root tbf rate 10mbit burst 32kb latency 50ms
check 0 -node h1,h2
reports "^network to the others +$rate \(slow\) +$rate *$"
tc qdisc delete dev h1-eth0 root

say 'Ctrl-C cancels a check'
before=$(berth get cluster_check)
berth cluster check &
until_true busy
kill -TERM $!
wait $! && fail 'the interrupted command succeeded'
tidy || fail 'the cancelled check left its project behind'
[ "$(berth get cluster_check)" = "$before" ] || fail 'the cancelled check still exists'

say 'A check outlasts the crash of the leader'
berth cluster check -node h1,h2 >"$LAB/report" &
until_true busy
SIGNAL=KILL cloudlab stop "$(berth operator raft list -t '{{range .peers}}{{if .leader}}{{.name}}{{end}}{{end}}')" server
wait $! || fail "the check did not pass: $(cat "$LAB/report")"
tidy || fail 'the repeated check left its project behind'
