# etcd keeps every acknowledged record through a partition, an upgrade, crashes and scaling.
# hosts: 3
# pack: etcd
# shellcheck shell=bash source=e2e/cloudlab/stores.sh
. "$(dirname "$0")/../../cloudlab/stores.sh"

# ctl ADDRESS ARG...
ctl() { ETCDCTL_USER=$user in_image PACK:etcd etcdctl --endpoints "$1:$port" --dial-timeout 10s --command-timeout 10s "${@:2}"; }
any() { ctl "$(address_of kv | cut -d ' ' -f 1)" "$@"; }
put() { any put "record/$1" x; }
records() { ctl "$(member_address kv 0)" get --prefix --keys-only record/ | sed -n 's|^record/||p'; }
voters() { [ "$(any member list | grep -c 'started.*false$')" = "$1" ]; }
all_serve() { for i in 0 1 2; do ctl "$(member_address kv $i)" get x || return; done; }

say 'Install three members'
show berth pack install etcd kv -set replicas=3 -set cpu=1 -set size=512MiB
read -r _ port < <(output_of address_of kv)
user=root:$(secret kv/password)
until_true voters 3
user=root:wrong refuses any put x x
user='' refuses any put x x
start_writer put

say "The leader's host is cut off"
leader=$(output_of host_of kv-leader)
acknowledged_more 10
isolate "$leader"
acknowledged_more 10
ON=$leader prints "127.0.0.1:$port, " in_image PACK:etcd etcdctl --endpoints "127.0.0.1:$port" endpoint status
ON=$leader refuses ctl 127.0.0.1 put isolated x
rejoin "$leader"
settled kv 3
check_records records

roll kv history=2h
until_true mentions auto-compaction-retention.2h berth alloc exec "$(member_alloc kv 0)" sh -c 'cat /proc/[0-9]*/cmdline | tr "\0" " "'
lose_volume kv
power_cut kv all_serve
scale kv 1
voters 1 || fail 'the quorum still has the stopped members'
scale kv 3
until_true voters 3
stop_writer
check_records records
until_true berth pack run kv defragment
until_true prints 'm2.kv-members' berth pack run kv status
