# The checks that every pack of the catalogue must pass. A pack's adapter sources this file, defines the following, and calls conform:
#
#   pack, values                the pack's name, and an array of -set flags for a small installation
#   service                     the suffix of the service that accepts writes, such as -rw
#   tls_port, private_port      a port with TLS, and one that only members may reach. $tls_options are for openssl s_client
#   prepare NAME                creates a table or queue, if the pack needs one
#   put NAME NUMBER             stores a record, and succeeds only if that was acknowledged
#   records NAME                prints the stored numbers
#   back_up NAME                optional; the default copies a member's volume to the backup target
#   flush NAME                  optional; precedes that copy, if the pack's manual says that it can lack the newest writes
#   partitioned                 set if a restore needs a backup of each member
#   metric                      optional; a regular expression for a line that the service NAME-metrics serves
#   unusual_password            optional; a value for the variable with characters that need quoting
#   own_restore, restore NAME   for a pack that Berth does not restore
#   put_bulk NAME               optional; a write that needs new space, if a record may fit in preallocated files
#   step_special                the pack's own checks of the installation db
#   released_values             optional; further flags for the previous release of the pack
#   reverts                     optional; 1 if a member's volume can be reverted, or else 0. By default, only a single member's can
#   volume                      optional; the members' volumes are NAME-VOLUME-INDEX
#   task                        optional; the flags that select the main task
#   skip[STEP]=REASON           for each step that does not apply
#
# The functions run the pack's real client with `client COMMAND...`, and log in with `password NAME`.
# The store has a member on each host. STEPS selects steps; PACK_HOSTS=1 runs them on one host.
# In a lab that has run the script before, STEPS or FROM=STEP continues with the existing installation.
# shellcheck shell=bash disable=SC2154,SC2317 # the adapter sets variables, and functions are passed by name
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "${BASH_SOURCE[0]}")/packs.sh"

all_steps='install write isolate fail special fill rotate certificate revert restore_elsewhere lose_member lose_all interrupt_restore start_empty upgrade'
declare -A skip
INTERVAL=${INTERVAL:-1} # each attempt starts the CLI and a client, which compete with the members for the CPU
members=$(wc -w <<<"$lab_hosts") service='' volume=data tls_options=() record=0 task=() released_values=() backup_values=(-set backup_target=default)
# The cheap run on one host has no quorum to test.
[ "$members" -gt 1 ] || skip[lose_member]='there is one member'

step_special() { fail 'the adapter must define step_special, or give a reason in skip[special]'; }
put_bulk() { put_next "$1" && echo "$record $(now)" >>"$LAB/acknowledged"; }
prepare() { :; }
restored_members() { if [ -n "${partitioned:-}" ]; then echo "$members"; else echo 1; fi; }
back_up() {
	until_true flush "$1"
	for i in $(seq 0 $(($(restored_members) - 1))); do show berth backup create "volume/$1-$volume-$i"; done
}
flush() { :; }
password() { cat "$LAB/$1.password"; }
endpoint() { echo "$1$service.$BERTH_NAMESPACE.berth"; }
source_of_pack() { echo "${PACK_SOURCE:-$pack}"; }

# install NAME SOURCE [FLAG...]
install() {
	show berth pack install "$2" "$1" -set replicas="$members" "${values[@]}" "${@:3}"
	secret "$1/password" >"$LAB/$1.password"
	rm -f "$LAB/$1.ca" # an earlier installation's
	start_client "$1"
}

# write NAME stores five more records.
write() {
	for _ in 1 2 3 4 5; do
		until_true put_next "$1"
		echo "$(<"$LAB/last-record") $(now)" >>"$LAB/acknowledged"
	done
}
put_next() {
	record=$(($(cat "$LAB/last-record" 2>/dev/null || echo 0) + 1))
	echo $record >"$LAB/last-record"
	put "$1" $record
}
stored_in() { records "$checked"; }
intact() { checked=$1 && check_records stored_in; }
lacks() { output_of records "$1" >"$LAB/stored" && ! grep -x "$2" "$LAB/stored"; }
healthy() { prints "^$1 .* deployed +healthy" berth pack list; }
all_ready() { ready db "$members"; }

delete_volumes() { for i in "$@"; do until_true berth volume delete -yes -purge "db-$volume-$i"; done; }
lose_everything() {
	berth pack stop db >/dev/null
	# shellcheck disable=SC2046 # one word for each member
	delete_volumes $(seq 0 $((members - 1)))
}
connects() { client timeout 3 bash -c ": </dev/tcp/$1/$2"; }
# handshake CA_FILE [HOST] verifies the certificate with OpenSSL's strict checks.
handshake() {
	# shellcheck disable=SC2016 # expanded in the client
	client sh -c 'echo "$0" >/tmp/ca.pem && openssl s_client -brief -x509_strict -verify_return_error -CAfile /tmp/ca.pem "$@" </dev/null' "$(<"$1")" \
		-connect "$(endpoint db):$tls_port" -verify_hostname "${2:-$(endpoint db)}" "${tls_options[@]}"
}

step_install() {
	install db "$(source_of_pack)" "${backup_values[@]}"
	until_true prepare db
	write db
}

step_write() {
	intact db
	echo wrong >"$LAB/db.password"
	! put db 0 || fail 'a wrong password was accepted'
	secret db/password >"$LAB/db.password"
	[ -z "${metric:-}" ] || until_true prints "$metric" scrape db
}

# scrape NAME [ADDRESS] prints the metrics of a member.
scrape() {
	local address port
	read -r address port < <(address_of "$1-metrics") || return
	# shellcheck disable=SC2016 # expanded in the client
	client timeout 30 bash -c 'exec 3<>"/dev/tcp/$0/$1" && printf "GET /metrics HTTP/1.0\r\n\r\n" >&3 && cat <&3' "${2:-$address}" "$port"
}

# python_client FILE ARG... runs a program of testdata/packs/stores in the client.
python_client() {
	client env PYTHONPYCACHEPREFIX=/tmp/pyc PYTHONDONTWRITEBYTECODE= timeout 40 python3 -c "$(<"$examples/../../e2e/testdata/packs/stores/$1")" "${@:2}"
}

# probe PROJECT ADDRESS PORT prints whether a job of that project can connect.
probe() { berth run -n "$1" -- bash -c "timeout 5 bash -c ': </dev/tcp/$2/$3' && echo open || echo closed"; }

# check_private ADDRESS PORT checks that the project reaches a member, unlike other projects and the workloads on its node's network.
check_private() {
	local target
	connects "$1" "$2"
	prints '^open' probe "$BERTH_NAMESPACE" "$1" "$2"
	prints '^closed' probe other "$1" "$2"
	[ -z "${private_port:-}" ] || ! connects "$1" "$private_port" || fail "a client reaches the members' port $private_port"
	for target in 127.0.0.1 "$1"; do
		! cloudlab on "$(host_of "db$service")" timeout 3 bash -c ": </dev/tcp/$target/$2" 2>/dev/null || fail "the member's node reaches it at $target"
	done
}

step_isolate() {
	local address port
	read -r address port < <(output_of address_of "db$service")
	check_private "$address" "$port"
	show berth pack upgrade db -set 'allow_from=["group:db"]'
	closed() { ! connects "$address" "$port"; }
	until_true closed
	show berth pack upgrade db -unset allow_from
	until_true connects "$address" "$port"
	refused 'berth pack stop' berth pack upgrade db -set network=host
}

step_fail() {
	local host
	host=$(host_of "db$service")
	put_db() { put db "$1"; }
	start_writer put_db
	acknowledged_more 3
	if [ "$members" -gt 1 ]; then
		avoid "$host"
		echo "$BERTH_ADDR" >"$LAB/servers"
		client_avoids "$host"
		show cloudlab poweroff "$host"
		acknowledged_more 3
		show cloudlab poweron "$host"
		export BERTH_ADDR=$all_servers
		rm "$LAB/servers"
	else
		show berth alloc signal -s KILL "${task[@]}" "$(member_alloc db 0)"
	fi
	acknowledged_more 5
	stop_writer
	until_true all_ready
	intact db
}

step_fill() {
	local alloc
	alloc=$(instances "db$service" | awk '$2 == "true" { print $6 }' | first_line)
	# shellcheck disable=SC2016 # expanded in the member
	refused 'No space left' berth alloc exec "${task[@]}" "$alloc" sh -c \
		'fallocate -l $(($(df --output=avail /data | tail -n 1) - 4096))K /data/filler; cat /dev/zero >>/data/filler'
	# Another member may take the writes, but then the full one must not stay ready.
	overflows() { ! put_bulk db || omits "^[0-9]+ true .* $alloc" instances db; }
	until_true overflows
	for _ in 1 2 3; do ! put_next db || echo "$record $(now)" >>"$LAB/acknowledged"; done
	show berth pack upgrade db -set size=2GiB
	write db
	intact db
	for i in $(seq 0 $((members - 1))); do until_true berth alloc exec "${task[@]}" "$(member_alloc db "$i")" rm -f /data/filler; done
}

step_rotate() {
	local other
	other=${unusual_password:-$(password db)}
	printf 'Second.%s' $RANDOM >"$LAB/new"
	show berth pack upgrade db -secret password=@"$LAB/new"
	! records db || fail 'the old password still works'
	cp "$LAB/new" "$LAB/db.password"
	records db >/dev/null || fail 'the new password does not work when the upgrade returns'
	note 'A change of the variable takes effect too'
	berth var put db/password value="$other"
	echo "$other" >"$LAB/db.password"
	write db
	until_true healthy db
	intact db
}

# create_certificates writes own.pem and other.pem for db.example, with their keys.
create_certificates() {
	local name
	for name in own other; do
		openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=db.example -addext subjectAltName=DNS:db.example \
			-addext keyUsage=digitalSignature,keyCertSign -keyout "$LAB/$name.key" -out "$LAB/$name.pem" 2>/dev/null
	done
}

step_certificate() {
	output_of berth pack run db ca >"$LAB/ca.pem"
	handshake "$LAB/ca.pem"
	create_certificates
	berth var put tls/db cert=@"$LAB/own.pem" key=@"$LAB/other.key"
	refused 'does not match' berth pack upgrade db -set tls_certificate=tls/db
	berth var put tls/db cert=@"$LAB/own.pem" key=@"$LAB/own.key"
	show berth pack upgrade db -set tls_certificate=tls/db
	until_true handshake "$LAB/own.pem" db.example
	note 'A renewed certificate is served'
	berth var put tls/db cert=@"$LAB/other.pem" key=@"$LAB/other.key"
	until_true handshake "$LAB/other.pem" db.example
	write db
	intact db
}

step_revert() {
	berth pack stop db >/dev/null
	berth volume snapshot create "db-$volume-0" before
	if [ "${reverts:-$((members == 1))}" = 1 ]; then
		berth pack start db >/dev/null
		until_true put db 999999
		berth pack stop db >/dev/null
		show berth volume snapshot revert -yes "db-$volume-0" before
	else
		refused 'cannot be reverted' berth volume snapshot revert -yes "db-$volume-0" before
	fi
	berth volume snapshot delete "db-$volume-0" before
	berth pack start db >/dev/null
	lacks db 999999 || fail 'the revert was undone'
	intact db
}

step_restore_elsewhere() {
	write db
	back_up db
	[ -n "${own_restore:-}" ] || refused 'cannot find a backup' berth pack install "$(source_of_pack)" copy "${values[@]}" "${backup_values[@]}" -set restore_from=nothing
	members=$(restored_members) install copy "$(source_of_pack)" "${backup_values[@]}" -set restore_from=db
	intact copy
	until_true put copy 888888
	lacks db 888888 || fail 'the copy writes to the original'
	berth pack uninstall copy -yes -delete-data >/dev/null
}

step_lose_member() {
	write db
	berth pack stop db >/dev/null
	delete_volumes 0
	start_without_member
	write db
	intact db
}
start_without_member() { show berth pack start db; }

step_lose_all() {
	write db
	back_up db
	[ -n "${own_restore:-}" ] || refused 'never replaces data' berth pack upgrade db -set restore_from=db
	lose_everything
	refused 'volumes of all its members are missing' berth pack start db
	note 'Members refuse empty volumes, such as those that replace the volumes of a removed node'
	berth volume create -size 512MiB -owner 999:999 "db-$volume-0"
	berth pack start db -wait 0 >/dev/null
	until_true prints 'No member has the data' berth pack status db
	! put db 0 || fail 'an empty store accepted a record'
	lose_everything
	restore db
	intact db
	write db
}
restore() { show berth pack upgrade "$1" -set restore_from="$1"; }

step_interrupt_restore() {
	back_up db
	lose_everything
	timeout -s INT 1 berth pack upgrade db -set restore_from=db || true
	until_true berth pack upgrade db -set restore_from=db -wait 0
	interrupt db
	show berth pack upgrade db
	LIMIT=900 until_true all_ready
	intact db
	write db
}
# interrupt NAME kills member 0 as soon as it runs. An adapter may choose a worse moment.
interrupt() { until_true berth alloc signal -s KILL "${task[@]}" "$(output_of member_alloc "$1" 0)"; }

step_start_empty() {
	lose_everything
	forget_backups db
	refused 'volumes of all its members are missing' berth pack start db
	show berth pack start db -start-empty -wait 0
	until_true prepare db
	omits . output_of records db || fail 'the store is not empty'
	: >"$LAB/acknowledged"
	write db
	until_true all_ready
	intact db
	note 'The new data is guarded, although no operation has waited for it'
	lose_everything
	refused 'volumes of all its members are missing' berth pack start db
}
forget_backups() { :; }

released_pack() {
	local dir=$examples/../../.build/released-02982b6b/internal/pack/catalogue/$pack
	[ -d "$dir" ] || fail "$dir is missing; run make .build/released-02982b6b"
	echo "$dir"
}

# The previous release's files are installed first.
step_upgrade() {
	local released
	released=$(released_pack)
	berth pack uninstall db -yes -delete-data >/dev/null 2>&1 || true
	: >"$LAB/acknowledged"
	note "A security group and a variable have the installation's name"
	echo 'security_group "old" {}' | berth apply -f - >/dev/null
	berth var put old/state value=mine
	install old "$released" "${released_values[@]}"
	until_true prepare old
	write old
	before_upgrade old
	printf Other.1 >"$LAB/new"
	refused 'second upgrade' berth pack upgrade old "$(source_of_pack)" -secret password=@"$LAB/new"
	put_old() { put old "$1"; }
	start_writer put_old
	acknowledged_more 3
	show berth pack upgrade old "$(source_of_pack)"
	acknowledged_more 3
	stop_writer
	write old
	intact old
	prints '^mine$' secret old/state
	prints '"security_groups":\["old-pack","default"\]' tr -d ' \n' <<<"$(berth job inspect -json old)" >/dev/null
	after_upgrade old
}
before_upgrade() { :; }
after_upgrade() { :; }

set_up() {
	mkdir "$LAB/share"
	berth var put backups password=conformance
	printf 'backup_target "default" {\n location = "%s"\n credentials = "default/backups"\n}\n' "$LAB/share" | berth apply -f - >/dev/null
	enter_project shop
	berth project create other >/dev/null
}

conform() {
	local step selected=${STEPS:-$all_steps}
	for step in ${STEPS:-} ${FROM:-}; do [[ " $all_steps " = *" $step "* ]] || fail "unknown step $step; use any of: $all_steps"; done
	[ -z "${FROM:-}" ] || selected=$FROM${all_steps#*"$FROM"}
	[ -e "$LAB/db.password" ] || [ "$selected" = upgrade ] || selected+=' install'
	if [ -d "$LAB/share" ]; then export BERTH_NAMESPACE=shop; else set_up; fi
	for step in $all_steps; do
		[[ " $selected " = *" $step "* ]] || continue
		say "$pack: $step"
		if [ -n "${skip[$step]:-}" ]; then note "Does not apply: ${skip[$step]}."; else "step_$step"; fi
	done
	say 'Done'
}
