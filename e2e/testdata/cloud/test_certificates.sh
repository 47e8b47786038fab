# A node's certificate gives only a node's access, and a rotation of the keyring replaces every certificate.
# shellcheck shell=bash source=e2e/testdata/cloud/common.sh
. testdata/cloud/common.sh
berth network enable -wait 5m
start_echo h2
start_client h3

cp "$(chassis h2)/chassis.pem" "$LAB/node.pem"
# as KEY CA PROGRAM PORT ARG... runs a client of OVN against the lab's first server.
as() { "$3" -t 5 --no-leader-only -p "$1" -c "$1" -C "$(databases h1)/$2-ca.pem" --db="ssl:192.0.2.1:$4" "${@:5}"; }
h2=$(berth node status h2 -t '{{.id}}') h3=$(berth node status h3 -t '{{.id}}')

say "A server's certificate writes the northbound database, and a node's does not"
as "$(databases h2)/servers.pem" servers ovn-nbctl 6645 ls-add by-server
if as "$LAB/node.pem" servers ovn-nbctl 6645 ls-add by-node; then fail 'a node wrote the northbound database'; fi
if as "$LAB/node.pem" servers ovn-sbctl 6646 show; then fail "a node used the servers' southbound port"; fi

say 'A node changes only its own chassis'
as "$LAB/node.pem" nodes ovn-sbctl 6642 set Chassis "$h2" external_ids:note=own
if as "$LAB/node.pem" nodes ovn-sbctl 6642 set Chassis "$h3" external_ids:note=other; then fail "a node changed another's chassis"; fi
if as "$LAB/node.pem" nodes ovn-sbctl 6642 lflow-list >/dev/null && as "$LAB/node.pem" nodes ovn-sbctl 6642 --all destroy Logical_Flow; then
	fail 'a node deleted logical flows'
fi

say 'A node cannot join the database cluster'
mkdir "$LAB/join"
ovsdb-tool join-cluster "$LAB/join/db" OVN_Southbound ssl:192.0.2.254:6644 ssl:192.0.2.1:6644
OVS_RUNDIR=$LAB/join ovsdb-server -vconsole:off --log-file="$LAB/join/log" -p "$LAB/node.pem" -c "$LAB/node.pem" -C "$(databases h1)/servers-ca.pem" "$LAB/join/db" &
until_true grep -i 'unknown ca' "$LAB/join/log"
kill $!
members h1 3

say 'The keyring is rotated'
old=$(ovn_status authority)
berth operator keyring rotate
renewed() { ! cmp -s "$(chassis h2)/chassis.pem" "$LAB/node.pem"; }
until_true renewed
[ "$(ovn_status authority)" != "$old" ] || fail 'the authority is unchanged'
healthy h1 h2 h3
flowing
accepts_new_ports h1
until_true as "$(chassis h2)/chassis.pem" nodes ovn-sbctl 6642 show
if as "$LAB/node.pem" nodes ovn-sbctl 6642 show; then fail 'the old certificate is still accepted'; fi

say 'The databases connect to each other with the new certificates'
epoch=$(ovn_status epoch)
crash h1 "$(databases h1)"/*bound.pid
healthy h1 h2 h3
accepts_new_ports h1
[ "$(ovn_status epoch)" = "$epoch" ] || fail 'the databases were rebuilt'
say Done
