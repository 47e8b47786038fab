#!/usr/bin/env bash
# A cluster of release df3de830 upgrades as the manual describes, while clients use PostgreSQL and a load balancer.
# The lab starts with the release. $BERTH_TEST_UPGRADE is the new binary.
# hosts: 3
# pack: postgresql
# shellcheck source=e2e/testdata/release/site.sh
. "$(dirname "$0")/site.sh"

processes() { berth alloc status -filter 'status == "running"' -t '{{range .}}{{.job}} {{.id}}{{range .tasks}} {{.pid}}{{end}}{{"\n"}}{{end}}' | grep -v '^orders-backup' | sort; }
server_is_back() { BERTH_ADDR=192.0.2.${1#h}:7461 berth operator raft list; }

say 'The release runs a site on a tenant network, and PostgreSQL'
prints 'feature level 4 of 4' berth version -server
set_up
export BERTH_NAMESPACE=shop
berth apply -f - <<'END'
network "default" {
  subnets = ["10.20.0.0/24"]
  gateway = "public"
}
END
deploy_site original
berth volume snapshot create site before
berth backup create volume/site
berth pack install postgresql orders -set replicas=3 -set size=1GiB -set memory=512MiB

say 'Install the new programs, which the CLI uses immediately, and start the clients'
install -t "$LAB/bin" "${BERTH_TEST_UPGRADE%/*}"/{berthd,berth-tools,berth}
create_ledger
output_of replicating 2
berth operator snapshot save "$LAB/before.snap"
show berth operator upgrade check
processes >"$LAB/processes"
start_writer write_record
touch "$LAB/browsing"
while [ -e "$LAB/browsing" ]; do
	if serves original; then echo ok; else date '+failed at %T'; fi
	sleep 0.5
done >"$LAB/requests" 2>&1 &
browser=$!
acknowledged_more 5

say 'Upgrade the servers, and then the agents'
for host in $(berth server list | awk '$1 ~ /^h/ { print $3 == "leader", $1 }' | sort | cut -d ' ' -f 2); do
	show cloudlab stop "$host" server
	cloudlab start "$host" server
	until_true server_is_back "$host"
	acknowledged_more 5
done
until_true prints 'feature level 5 of 5' berth version -server
for host in $lab_hosts; do
	show cloudlab stop "$host" agent
	cloudlab start "$host" agent
	until_true prints '^5 ready$' berth node status -t '{{.feature_level}} {{.status}}' "$host"
	acknowledged_more 5
done
acknowledged_more 20

say 'No task has restarted, and no request has failed'
rm "$LAB/browsing"
wait $browser
processes | diff "$LAB/processes" - || fail 'the upgrade has restarted tasks'
! grep -v '^ok$' "$LAB/requests" || fail 'requests have failed'
grep -c '^ok$' "$LAB/requests"
check_records stored_records

say 'Upgrade the pack'
show berth pack upgrade orders postgresql
output_of replicating 2
acknowledged_more 5
stop_writer
check_records stored_records

say "The release's volume, snapshot and backup have their data"
site apply -var version=2 -wait 10m
until_true serves original
berth volume create -clone site@before cloned
berth backup restore -to restored volume/site
for volume in cloned restored; do berth job run -follow -var volume=$volume -var id=original "$here/../combinations/search.hcl"; done
berth backup create volume/site
berth backup verify volume/site
