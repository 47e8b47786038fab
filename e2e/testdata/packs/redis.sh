# Redis has one writable primary at a time, and keeps every record that a replica has confirmed (WAIT).
# hosts: 3
# pack: redis
# shellcheck shell=bash source=e2e/cloudlab/stores.sh
. "$(dirname "$0")/../../cloudlab/stores.sh"

# cli ADDRESS ARG...
cli() { REDISCLI_AUTH=$password in_image PACK:redis timeout 3 redis-cli -e -h "$1" -p "$port" "${@:2}"; }
primary() { cli "$(address_of cache-rw | cut -d ' ' -f 1)" "$@"; }
sentinel() { port=$sentinel_port cli "$(member_address cache 0)" sentinel "$@"; }
put() { printf 'SADD records %s\nWAIT 1 2000\n' "$1" | primary | paste -sd ' ' | grep -x '1 [12]'; }
put_async() { primary sadd records "$1" | grep -x 1; }
records() { primary smembers records; }
writable() { ON=$1 cli 127.0.0.1 set probe "$1" | grep -x OK; }
peers() { [ "$(sentinel master cache | grep -A 1 -x -e num-slaves -e num-other-sentinels | grep -cx "$1")" = 2 ]; }
replicating() { primary info replication | grep -c state=online | grep -x 2; }
moved_from() { host_of cache-rw | grep -vx "$1"; }

say 'Install three members'
show berth pack install redis cache -set replicas=3 -set size=512MiB -set fsync=always
read -r _ port < <(output_of address_of cache-rw)
read -r _ sentinel_port < <(output_of address_of cache-sentinel)
password=$(secret cache/password)
password=wrong refuses primary get x
password=wrong refuses sentinel master cache
until_true peers 2
until_true ready cache-ro 2
start_writer put

say "The primary's host is cut off"
old=$(host_of cache-rw)
watch_writable writable
survive_cut "$old" replicating
check_one_writable 1
check_records records

roll cache eviction=volatile-lru
prints volatile-lru primary config get maxmemory-policy

say 'Switchover'
old=$(output_of host_of cache-rw)
watch_writable writable
show berth pack run cache switchover
until_true moved_from "$old"
settled cache 3
check_one_writable 1

say "The primary's append-only file is damaged"
old=$(host_of cache-rw)
alloc=$(instances cache-rw | awk '$2 == "true" { print $6 }')
berth alloc exec "$alloc" sh -c 'head -c 4096 /dev/zero | tee -a /data/db/appendonlydir/*.incr.aof >/dev/null'
berth alloc signal -s KILL "$alloc"
until_true moved_from "$old"
until_true replicating
settled cache 3

lose_volume cache
power_cut cache replicating
stop_writer

say 'A scale-down moves the primary to the remaining member'
start_writer put_async
if [ "$(output_of host_of cache-rw)" = "$(member_host cache 0)" ]; then
	show berth pack run cache switchover
	until_true moved_from "$(member_host cache 0)"
fi
scale cache 1
until_true peers 0
scale cache 3
until_true peers 2
stop_writer
check_records records

say "All members restart, except the primary's host"
old=$(host_of cache-rw)
survivor=$(instances cache-ro | awk '$2 == "true" { print $1 }' | first_line)
for host in $lab_hosts; do cloudlab poweroff "$host"; done
for host in $lab_hosts; do [ "$host" = "$old" ] || cloudlab poweron "$host"; done
avoid "$old"
until_true prints 'run the action promote' berth alloc status "$(output_of member_alloc cache "$survivor")"
until_true berth pack run cache promote -member "$survivor" -yes
start_writer put
acknowledged_more 10
stop_writer
check_records records
