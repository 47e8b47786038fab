# Memcached requires its password, scales, and keeps its cache through an upgrade.
# hosts: 3
# pack: memcached
# image: python3-pymemcache
# shellcheck shell=bash source=e2e/cloudlab/stores.sh
. "$(dirname "$0")/../../cloudlab/stores.sh"

# client INDEX CODE runs Python code with the authenticated client c.
client() {
	PASSWORD=$password in_image python3-pymemcache python3 -c "
import os, sys, pymemcache
c = pymemcache.Client((sys.argv[1], int(sys.argv[2])), timeout=10, default_noreply=False)
c.set('auth', 'app ' + os.environ['PASSWORD'])
$2" "$(member_address cache "$1")" "$port"
}
fill() { client "$1" "assert not c.set_many({f'key{n}': f'$1-{n}' for n in range(1000)})"; }
intact() { client "$1" "assert all(c.get(f'key{n}') == f'$1-{n}'.encode() for n in range(1000))"; }

say 'Install one member'
show berth pack install memcached cache -set size=512MiB
read -r _ port < <(output_of address_of cache)
password=$(secret cache/password)
fill 0
password=wrong refuses intact 0

say 'Scale to 3'
show berth pack upgrade cache -set replicas=3
until_true ready cache 3
fill 1
fill 2

say 'Rolling upgrade'
show berth pack upgrade cache -set max_connections=2000
for i in 0 1 2; do
	client $i "assert c.stats()[b'max_connections'] == 2000"
	intact $i
done

say 'A crash does not bring back the saved cache'
berth alloc signal -s KILL "$(member_alloc cache 0)"
until_true client 0 "assert c.get('key1') is None"

say 'Scale to 2'
show berth pack upgrade cache -set replicas=2
until_true ready cache 2
intact 1
