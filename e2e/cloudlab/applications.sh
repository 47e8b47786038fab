# What the conformance adapters of the application packs share. An adapter sets $pack and $values for an application
# that appends the query parameter n to /data/records, and otherwise returns that file.
# shellcheck shell=bash disable=SC2154,SC2034,SC2317 # the adapter and conformance.sh share variables, and functions are passed by name
# shellcheck source=e2e/cloudlab/conformance.sh
. "$(dirname "${BASH_SOURCE[0]}")/conformance.sh"

members=1 client_packages=curl backup_values=() tls_port=8080 tls_options=(-servername db.example)
for step in fill revert restore_elsewhere lose_member lose_all interrupt_restore start_empty; do
	skip[$step]='the pack is not a store, and leaves an optional volume to the application'
done

install() {
	show berth pack install "$2" "$1" -set min=1 -set max=1 -set size=64MiB -set tls=false "${values[@]}" "${@:3}"
	secret "$1/password" >"$LAB/$1.password"
	start_client "$1"
}
member_alloc() { instances "$1" | cut -d ' ' -f 6 | first_line; }
endpoint() { echo "berth-lb-$1"; }
call() { client curl -fsS -m 120 -u "app:$(password "$1")" "http://$(endpoint "$1"):8080/$2"; }
put() { call "$1" "?n=$2"; }
records() { call "$1" ''; }

# The load balancer accepts every client, so there is no allow_from.
step_isolate() {
	local address port
	read -r address port < <(output_of address_of db)
	check_private "$address" "$port"
	prints '"security_groups":\["db"\]' tr -d ' \n' <<<"$(berth job inspect -json db)" >/dev/null
}

step_certificate() {
	show berth pack upgrade db -unset tls -set host=db.example
	berth certificate ca >"$LAB/ca.pem"
	until_true handshake "$LAB/ca.pem" db.example
	create_certificates
	berth var put tls/db cert=@"$LAB/own.pem" key=@"$LAB/own.key"
	show berth pack upgrade db -set tls=false -set tls_certificate=tls/db
	until_true handshake "$LAB/own.pem" db.example
	note 'A renewed certificate is served'
	berth var put tls/db cert=@"$LAB/other.pem" key=@"$LAB/other.key"
	until_true handshake "$LAB/other.pem" db.example
	show berth pack upgrade db -unset tls_certificate -unset host
	intact db
}

step_special() {
	note 'A password with quotes in the variable takes effect'
	echo 'a "b" \c #' >"$LAB/db.password"
	berth var put db/password value="$(password db)"
	write db
	note 'The password changes while no instance runs'
	show berth pack upgrade db -set min=0 -set idle_after=2s -set stop_after=2s
	stopped() { [ -z "$(instances db 2>/dev/null)" ]; }
	until_true stopped
	printf 'Idle.%s' $RANDOM >"$LAB/db.password"
	show berth pack upgrade db -secret password=@"$LAB/db.password"
	intact db
	show berth pack upgrade db -set min=1
}
