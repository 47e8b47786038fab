# A vpn resource connects to a strongSwan that is configured by hand, and reports each kind of mismatch.
# shellcheck shell=bash source=e2e/testdata/cloud/sites.sh
. testdata/cloud/sites.sh
PATH=$1:$PATH # the helper programs
berth network enable -wait 5m
berth apply -f "$examples/cloud/public.hcl"

for address in 198.51.100.7/32 192.168.7.1/32 192.168.8.1/32 fd77::1/128; do outside ip address add "$address" dev lo; done
libraries=$(realpath "$(dirname "$(command -v charon-systemd)")/../lib/ipsec")
plugins='nonce random openssl hmac kdf kernel-libipsec kernel-netlink socket-default vici'
cat >"$LAB/strongswan.conf" <<END
charon-systemd {
  load = $plugins
  filelog { stderr { default = 1 } }
  plugins { vici { socket = unix://$LAB/office.vici } }
}
swanctl { load = }
END
swan() { outside env STRONGSWAN_CONF="$LAB/strongswan.conf" LD_LIBRARY_PATH="$libraries" "$@"; }
swanctl() { swan swanctl "$@" --uri "unix://$LAB/office.vici" 2>&1; }
# shellcheck disable=SC2086 # one argument per plugin
swan setsid -f env LD_PRELOAD="$(printf "$libraries/plugins/libstrongswan-%s.so " $plugins)" charon-systemd </dev/null >"$LAB/office.log" 2>&1
# office SED_SCRIPT loads a variant of the example, and ends the tunnel.
office() {
	sed "$1" "$examples/sites/swanctl.conf" >"$LAB/swanctl.conf"
	until_true swanctl --load-all --clear --file "$LAB/swanctl.conf"
	swanctl --terminate --ike berth --timeout 10 >/dev/null || true
}
works() {
	ready vpn office
	until_true prints 'from .*192\.168\.7\.1\W' from_outside 192.168.7.1 10.20.0.10
}
office ''

say 'A missing and a wrong key'
{
	cat "$examples/sites/vpn.hcl"
	web web shop 10.20.0.10 office
} | berth apply -f - -detach
shows vpn office 'cannot use the key: the variable does not exist'
berth var put vpn/office key='the wrong key'
shows vpn office 'pre-shared key is wrong'

say 'The tunnel carries both address families in both directions, without NAT'
berth var put vpn/office key='replace this key'
works
berth get vpn
note "ESP ran in: $(detail vpn office datapath); $(detail vpn office ike); $(detail vpn office esp)"
until_true prints 'from .*10\.20\.0\.10\W' from_job web 192.168.7.1
until_true prints 'from .fd20::' from_job web '[fd77::1]'
until_true big from_job web 192.168.7.1
until_true big from_outside 192.168.7.1 10.20.0.10
until_true mentions 'carried by the tunnel' berth network trace 'web.g[0]' 192.168.7.1 8080/tcp
! grep -rq 'replace this key' "$LAB"/h*/agent "$LAB"/h*/*.log || fail "the key is on a node's disk"

say 'The office resolves names and reaches a virtual IP'
names() {
	resolves web.default.berth 10.20.0.2 10.20.0.254
	resolves www.corp.example fd20::2 10.20.0.254
}
names
until_true prints 'from .*192\.168\.7\.1\W' from_outside 192.168.7.1 10.20.0.254
until_true big from_outside 192.168.7.1 10.20.0.254
until_true mentions 'forwarded to 10.20.0.10' berth network trace 192.168.7.1 web 8080/tcp
not outside timeout 5 busybox nslookup -type=A web.default.berth 203.0.113.50 || fail 'the public address answers DNS queries'

say 'Packets of every size cross the tunnel, also to a narrow network'
office 's|remote_ts = |&10.22.0.0/24, fd22::/64, |'
{
	printf 'network "narrow" {\n subnets = ["10.22.0.0/24", "fd22::/64"]\n mtu = 1300\n}\n'
	sed '0,/\["shop"\]/s//["shop", "narrow"]/' "$examples/sites/vpn.hcl"
	web thin narrow 10.22.0.10 office
} | berth apply -f - -wait 5m
works
echoes web
echoes thin
outside setsid -f datagram serve office 8080 </dev/null >/dev/null 2>&1
for host in 10.20.0.254 10.20.0.10 10.22.0.10 "[$(inside thin printenv BERTH_ALLOC_IP6)]" "[$(inside web printenv BERTH_ALLOC_IP6)]"; do
	every_size "$host" outside
done
for host in 192.168.7.1 '[fd77::1]'; do every_size "$host" next_to web; done
outside ip route flush cache
until_true outside datagram send 10.22.0.10:8080 4000 # fragments that are too large for the network

say 'An open flow follows the backend of a virtual IP'
until_true mentions ': web' outside datagram flow 10.20.0.254:8080 4000
web next shop 10.20.0.11 office | sed 's/service "next"/service "web"/' | berth apply -f - -wait 5m
echoes next
berth job stop -yes web
until_true mentions ': next' outside datagram flow 10.20.0.254:8080 4000
for job in next thin; do berth job stop -yes $job; done
web web shop 10.20.0.10 office | cat - "$examples/sites/vpn.hcl" | berth apply -f - -wait 5m

say 'Mismatches are named, and the tunnel returns when they are corrected'
office 's/aes256-sha256-modp2048/aes128-sha1-modp1536/'
shows vpn office 'accepts no IKE proposal'
say 'Nothing passes unencrypted while the tunnel is down'
for via in 203.0.113.50 203.0.113.10; do
	outside ip route replace 10.20.0.0/24 via "$via"
	not from_outside 192.168.7.1 10.20.0.10 || fail "a plain packet entered through $via"
	not from_job web 192.168.7.1 || fail 'a plain packet left'
done
outside ip route delete 10.20.0.0/24
office 's/aes256gcm16-ecp384/aes128-sha1/'
shows vpn office 'accepts no ESP proposal'
office 's/remote_ts = .*/remote_ts = 10.99.0.0\/24/'
shows vpn office 'refuses the subnets'
office 's/, fd20::\/64//; s/, fd77::\/64//'
shows vpn office 'accepts only some of the subnets'
office ''
works

say 'A remote gateway that needs a child SA for each pair of subnets'
children=$(printf 'local_ts = %s\\nremote_ts = %s\\nesp_proposals = aes256gcm16-ecp384\\n}\\n%s {\\n' \
	fd77::/64 fd20::/64 second 192.168.7.0/24 10.21.0.0/24 third)
office "s|local_ts = .*|${children}local_ts = 192.168.7.0/24|; s|remote_ts = 10.20.0.0/24, .*|remote_ts = 10.20.0.0/24|"
{
	echo 'network "second" { subnets = ["10.21.0.0/24"] }'
	sed 's/\["shop"\]/["shop", "second"]/' "$examples/sites/vpn.hcl"
	web second second 10.21.0.10 office
} | berth apply -f - -wait 5m
works
until_true from_outside 192.168.7.1 10.21.0.10
until_true prints 'from .fd20::' from_job web '[fd77::1]'
berth job stop -yes second
berth apply -f "$examples/sites/vpn.hcl" -detach

say 'The remote site cannot widen the tunnel'
office 's/local_ts = /local_ts = 192.168.8.0\/24, /'
works
omits 192.168.8.0 swanctl --list-sas || fail 'the tunnel has a subnet that the resource does not list'

say 'A broken link'
outside ip link set eth0 down
shows vpn office 'does not answer'
outside ip link set eth0 up
works

say 'The tunnel outlives its agent'
node=$(detail vpn office node) before=$(daemons charon-systemd)
names
cloudlab stop "$node" agent
names
until_true from_outside 192.168.7.1 10.20.0.10
cloudlab start "$node" agent
works
[ "$(daemons charon-systemd)" = "$before" ] || fail 'the daemon was restarted with its agent'
exports "$node" '^berth_vpn_up.*"office".* 1$'
exports "$node" '^berth_vpn_bytes_total.*"received".* [1-9]'

say 'The tunnel moves when its node loses the outside link'
node=$(detail vpn office node) start=$SECONDS
cloudlab cut "$node" eth1
until_true omits "\"$node\"" berth describe vpn office
works
note "traffic returned after $((SECONDS - start)) s"
names
cloudlab heal "$node" eth1

say 'The tunnel can end in a routed block'
sed 's|198.51.100.|198.19.6.|g' "$examples/networks/blocks.hcl" | berth apply -f - -wait 5m
outside ip route add 198.19.7.0/29 via 203.0.113.5
office 's/203.0.113.50/198.19.7.0/'
sed 's/203.0.113.50/198.19.7.0/' "$examples/sites/vpn.hcl" | berth apply -f - -wait 5m
works

say 'Deletion removes the daemon and its devices'
berth delete -yes vpn office
until_true no_appliances
[ "$(daemons charon-systemd | wc -l)" -eq 1 ] || fail "a daemon other than the office's still runs"
say Done
