# The addresses of load balancers move without loss when that is planned, and fail over otherwise.
# shellcheck shell=bash source=e2e/cloudlab/lib.sh
. cloudlab/lib.sh
v4=192.0.2.100 v6=2001:db8::100
ip address add 2001:db8::254/64 dev underlay nodad
for n in 1 2 3; do cloudlab on h$n ip address add 2001:db8::$n/64 dev eth0 nodad; done
busybox nc -ll -p 7 -e cat &

# balancer NAME ADDRESS MEMORY prints a load balancer that answers HTTP itself and forwards TCP to the echo server.
balancer() {
	cat <<END
load_balancer "$1" {
  address = "$2"
  memory  = "$3"
  listener "http" {
    port = 80
    route {
      redirect { scheme = "https" }
    }
  }
  listener "echo" {
    port     = 7
    protocol = "tcp"
    route {
      backend { addresses = ["192.0.2.254:7"] }
    }
  }
}
END
}
both() { balancer four $v4 "$1" && balancer six $v6 "$1"; }
has() { prints " $2/" cloudlab on "$1" ip -o address show dev eth0 >/dev/null; }
lacks() { omits " $2/" cloudlab on "$1" ip -o address show dev eth0; }
holders() { for host in h1 h2 h3; do if has "$host" "$1"; then echo "$host"; fi; done; }
holder() { prints '^h[123]$' echo "$(holders "$1" | xargs)"; }
answers() { [ "$(curl -gs --noproxy '*' -m 0.5 -o /dev/null -w '%{http_code}' "http://$1/")" = 308 ]; }
settled() {
	until_true prints '2 of 2 ready' berth get load_balancer four
	until_true prints '2 of 2 ready' berth get load_balancer six
	until_true holder $v4
	until_true holder $v6
	until_true answers $v4
	until_true answers "[$v6]"
}
echoes() {
	local reply
	echo "$2" >&"$1" && read -r -t 10 reply <&"$1" && [ "$reply" = "$2" ]
}
# fail_over HOST DESCRIPTION powers the holder of the IPv4 address off, and waits until another host answers.
fail_over() {
	local start
	start=$(date +%s%3N)
	cloudlab poweroff "$1"
	until_true answers $v4
	note "failover from $2: $(($(date +%s%3N) - start)) ms"
}
# without_loss COMMAND... runs a command under load on keep-alive connections.
without_loss() {
	local pids=() log
	echo 'function delay() return 20 end' >"$LAB/delay.lua"
	for address in $v4 "[$v6]"; do
		wrk -t 1 -c 4 -d 1h --timeout 1m -s "$LAB/delay.lua" "http://$address:80/" >"$LAB/wrk.${#pids[@]}" &
		pids+=($!)
	done
	"$@"
	settled
	kill -INT "${pids[@]}"
	wait "${pids[@]}"
	for log in "$LAB"/wrk.[01]; do
		note "$(grep 'requests in' "$log")"
		omits 'Socket errors|Non-2xx' cat "$log" || fail 'requests failed'
	done
}

{
	echo "address_pool \"default\" { ranges = [\"$v4\", \"$v6\"] }"
	both 64MiB
} | berth apply -f -
settled
show berth get load_balancer four

say 'A removed address is restored'
host=$(output_of holder $v4)
cloudlab on "$host" ip address delete $v4/32 dev eth0
until_true has "$host" $v4

say 'An update replaces all replicas'
update() { both 96MiB | berth apply -f -; }
without_loss update
for host in h1 h2 h3; do
	omits "$v4|$v6" berth node status -t '{{.address}} {{.host_addresses}}' $host || fail "$host took a load balancer's address as its own"
done

say 'A drain moves the address, and an open connection continues through the previous holder'
drain() {
	local host other
	host=$(output_of holder "$1")
	exec 7<>"/dev/tcp/$1/7"
	echoes 7 before
	berth node drain -detach -yes "$host"
	# shellcheck disable=SC2317 # called through until_true
	moved() { holders "$1" | grep -v "$host"; }
	other=$(output_of moved "$1")
	until_true prints "02:00:00:00:00:0${other#h}" ip neighbour show "$1"
	echoes 7 after || fail 'the connection broke'
	exec 7<&-
	until_true lacks "$host" "$1"
	berth node drain -disable "$host"
	settled
}
without_loss drain $v4
without_loss drain $v6
for host in h1 h2 h3; do
	no_rules() { omits berth-handover cloudlab on "$host" sh -c 'iptables-save && ip6tables-save'; }
	until_true no_rules
done

say 'Without any server, and across a restart of its agent, the holder keeps the address'
host=$(output_of holder $v4)
outage() {
	for h in h1 h2 h3; do SIGNAL=KILL cloudlab stop $h server; done
	SIGNAL=KILL cloudlab stop "$host" agent
	cloudlab start "$host" agent
	sleep 8
	[ "$(holder $v4)" = "$host" ] || fail 'the address moved'
	for h in h1 h2 h3; do cloudlab start $h server; done
}
without_loss outage

say 'A holder that cannot reach the servers releases the address to its successor'
for address in $v4 $v6; do
	host=$(output_of holder "$address")
	cloudlab on "$host" iptables -I OUTPUT -p tcp --dport 7461 -j DROP
	until_true lacks "$host" "$address"
	until_true holder "$address"
	cloudlab on "$host" iptables -D OUTPUT -p tcp --dport 7461 -j DROP
	until_true prints '^ready' berth node status -t '{{.status}}' "$host"
	settled
done

say 'The holder loses power'
leads() { [ "$(berth operator raft list -t '{{range .peers}}{{if .leader}}{{.name}}{{end}}{{end}}')" = "$1" ]; }
lead() { leads "$1" || { berth operator raft transfer "$1" && leads "$1"; }; }
for role in follower leader; do
	host=$(output_of holder $v4)
	leader=$host
	[ $role = leader ] || leader=h$((${host#h} % 3 + 1))
	until_true lead "$leader"
	sleep 8 # a new leader extends the heartbeat timeout
	fail_over "$host" "a $role"
	cloudlab poweron "$host"
	cloudlab on "$host" ip address add "2001:db8::${host#h}/64" dev eth0 nodad
	until_true prints '^ready' berth node status -t '{{.status}}' "$host"
	settled
done

say 'An agent that was down during the deletion removes the address'
host=$(output_of holder $v4)
SIGNAL=KILL cloudlab stop "$host" agent
both 96MiB | berth delete -yes -f -
until_true prints 'No objects' berth get load_balancer
cloudlab start "$host" agent
for host in h1 h2 h3; do for address in $v4 $v6; do until_true lacks $host "$address"; done; done
until_true prints '^0$' berth job status -owned -t '{{len .}}'
say Done
