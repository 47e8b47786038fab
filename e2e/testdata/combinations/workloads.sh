# Starts and queries the workloads of run.sh. A workload's job and service have the name of its kind.
# shellcheck shell=bash source=e2e/cloudlab/packs.sh
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
. "$here/../../cloudlab/packs.sh"
kinds=(exec container vm pack)
admin_token=$BERTH_TOKEN

admin() { BERTH_TOKEN=$admin_token BERTH_NAMESPACE=default "$@"; }
not() { ! "$@"; }

# set_up makes all later commands the tenant's.
set_up() {
	mkdir "$LAB/nas" "$LAB/backups"
	echo '{"name": "nas"}' >"$LAB/nas/berth-storage.json"
	berth network enable -wait 10m
	berth var put backups password=secret
	berth apply -f "$here/operator.hcl" -var lab="$LAB" -wait 10m
	BERTH_TOKEN=$(berth token create -t '{{.secret}}' tenant developer:shop)
	export BERTH_NAMESPACE=shop
}

deploy() {
	local kind address port
	berth image import busybox:1 "$BERTH_TEST_INPUTS/busybox.tar"
	berth image import guest "$BERTH_TEST_INPUTS/vm.img"
	berth apply -f "$here/tenant.hcl" -wait 10m
	berth pack install redis pack -set network=private -set pool=nas -set size=128MiB -set fsync=always
	read -r address port < <(output_of address_of pack)
	until_true mentions OK.*OK.*OK redis "$address" "$port" "SET id $(cat /proc/sys/kernel/random/uuid)"
	for kind in "${kinds[@]}"; do output_of own_id "$kind" >"$LAB/$kind.id"; done
}

alloc_of() { berth alloc status -filter "job == \"$1\" and status == \"running\"" -t '{{range .}}{{.id}}{{end}}' | grep -x '.\{36\}'; }
volume_of() { if [ "$1" = pack ]; then echo pack-data-0; else echo "$1"; fi; }

# exchange HOST PORT REQUEST prints the response, on one line. It connects from the tenant's network.
exchange() {
	# shellcheck disable=SC2016 # expanded by the inner shell
	berth alloc exec "$(alloc_of client)" timeout 10 bash -c 'exec 3<>"/dev/tcp/$0/$1" && printf "$2" >&3 && cat <&3' "$@" </dev/null | tr -s '\r\n' ' '
}
get() { exchange "$1" "$2" "GET /$3 HTTP/1.0\r\n\r\n"; }
redis() { exchange "$1" "$2" "AUTH $(secret pack/password)\r\n$3\r\nQUIT\r\n"; }

# id_at KIND HOST PORT prints the ID that is served there, and own_id KIND the ID that the instance serves.
id_at() { if [ "$1" = pack ]; then redis "$2" "$3" 'GET id'; else get "$2" "$3" id; fi | grep -oE '[0-9a-f-]{36}'; }
own_id() {
	local address port
	read -r address port < <(address_of "$1") && id_at "$1" "$address" "$port"
}

# serves KIND HOST PORT and works KIND succeed if that ID is the original one.
serves() { [ "$(id_at "$@")" = "$(cat "$LAB/$1.id")" ]; }
works() { [ "$(own_id "$1")" = "$(cat "$LAB/$1.id")" ]; }

boots() { get vm.shop.berth 80 boots | grep -oP '200 OK.* \K\d+(?= $)'; }

# restart KIND restarts the tasks, and waits until they serve again.
restart() {
	local before
	[ "$1" != vm ] || before=$(output_of boots)
	berth alloc restart "$(alloc_of "$1")"
	[ "$1" != vm ] || until_true prints "^$((before + 1))$" boots
	until_true works "$1"
}
