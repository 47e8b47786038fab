# A server that joins later gets a copy of the databases, and completes their quorum.
# shellcheck shell=bash source=e2e/testdata/cloud/common.sh
. testdata/cloud/common.sh
voters() { [ "$(berth operator raft list -t '{{range .peers}}{{if .voter}}x{{end}}{{end}}')" = "$1" ]; }
berth server leave -addr 192.0.2.3:7461 -yes
until_true voters xx
cloudlab stop h3 server || true
rm -r "$LAB/h3/server" "$LAB/h3/server.d"
berth network enable -wait 5m
start_echo h2
until_true members h1 2
epoch=$(ovn_status epoch)

say 'A new server joins'
token=$(berth cluster token create -role server -t '{{.secret}}')
cloudlab on h3 berth cluster join -name h3 -config-dir "$LAB/h3/server.d" -data-dir "$LAB/h3/server" -bind 192.0.2.3 "$token"
cloudlab start h3 server
until_true voters xxx
healthy h1 h2 h3
until_true members h3 3

say 'An older server is lost'
cloudlab poweroff h1
healthy h2 h3
accepts_new_ports h3
[ "$(ovn_status epoch)" = "$epoch" ] || fail 'the databases were rebuilt'
say Done
