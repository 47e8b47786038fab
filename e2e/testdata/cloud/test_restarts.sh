# An established connection survives restarts of everything, and the loss of the databases.
# shellcheck shell=bash source=e2e/testdata/cloud/common.sh
. testdata/cloud/common.sh
berth network enable -wait 5m
start_echo h2
start_client h3
epoch=$(ovn_status epoch)

say 'Agents and servers restart, and supervise the same daemons again'
before=$(cat "$LAB"/h*/{agent,server/server}/ovn/*.pid)
for host in h1 h2 h3; do for role in agent server; do SIGNAL=KILL cloudlab stop $host $role; done; done
flowing
until_true outside_reaches
for host in h1 h2 h3; do for role in server agent; do cloudlab start $host $role; done; done
healthy h1 h2 h3
accepts_new_ports h1
[ "$before" = "$(cat "$LAB"/h*/{agent,server/server}/ovn/*.pid)" ] || fail 'a daemon was restarted'

say 'Every daemon crashes'
for host in h1 h2 h3; do crash $host "$(databases $host)"/*.pid "$(chassis $host)"/*.pid; done
healthy h1 h2 h3
flowing
until_true outside_reaches

say 'One copy is deleted and another is corrupt; both join again'
rm "$(databases h2)/southbound.db"
dd if=/dev/urandom of="$(databases h3)/northbound.db" bs=512 count=1 conv=notrunc status=none
crash h3 "$(databases h3)/northbound.pid"
until_true test -e "$(databases h2)/southbound.db" -a -e "$(databases h3)/northbound.db.corrupt"
healthy h1 h2 h3
until_true members h1 3
[ "$(ovn_status epoch)" = "$epoch" ] || fail 'the databases were rebuilt'
flowing

say 'All databases are deleted, and rebuilt'
berth operator snapshot save "$LAB/backup"
rm "$LAB"/h*/server/server/ovn/{north,south}bound.db
rebuilt() { [ "$(ovn_status epoch)" != "$epoch" ]; }
until_true rebuilt
healthy h1 h2 h3
flowing
until_true outside_reaches
accepts_new_ports h1

say 'A backup from before the rebuild is restored'
berth operator snapshot restore -yes "$LAB/backup"
until_true rebuilt
healthy h1 h2 h3
flowing
accepts_new_ports h1

say 'A server leaves'
epoch=$(ovn_status epoch)
berth server leave -addr 192.0.2.1:7461 -yes
until_true test ! -e "$(databases h1)"
until_true members h2 2
healthy h2 h3
accepts_new_ports h1
flowing
[ "$(ovn_status epoch)" = "$epoch" ] || fail 'the databases were rebuilt'
say Done
