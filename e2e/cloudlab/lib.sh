# Functions for the scripts that run in a cloudlab. Waits end on conditions, so their limit is generous.
# shellcheck shell=bash
set -euo pipefail
export NO_COLOR=1
began=$SECONDS

say() { printf '\n== %s  (%d s)\n' "$*" $((SECONDS - began)); }
note() { printf '   %s\n' "$*"; }
show() {
	printf '$ %s\n' "$*"
	"$@"
}

fail() {
	echo "FAILED: $*" >&2
	exit 1
}

report() {
	local code=$?
	[ $code -ne 0 ] || return 0
	printf '\nThe last lines of the logs:\n'
	tail -n 8 "$LAB"/h*/{server,agent}.log || true
	timeout 10 berth describe ovn default || true
	timeout 10 berth ps -A -a || true
}
trap 'report >&2' EXIT

# output_of COMMAND... waits until the command succeeds, and prints the output of that run.
output_of() {
	local deadline=$((SECONDS + ${LIMIT:-300})) out
	until out=$("$@" 2>"$LAB/last-error"); do
		[ $SECONDS -lt $deadline ] || fail "timed out waiting for: $*: $out $(cat "$LAB/last-error")"
		sleep "${INTERVAL:-0.2}"
	done
	printf '%s\n' "$out"
}
until_true() { output_of "$@" >/dev/null; }

# prints REGEXP COMMAND... succeeds if the command succeeds, and its output matches.
prints() {
	local printed
	if ! printed=$("${@:2}" 2>&1); then
		echo "${*:2} failed: $printed" >&2
		return 1
	fi
	grep -E -- "$1" <<<"$printed"
}

# omits REGEXP COMMAND... succeeds if the command succeeds, and its standard output does not match.
# Use it instead of negating prints, which would pass whenever the command fails.
omits() {
	local printed
	printed=$("${@:2}") && ! grep -E -- "$1" <<<"$printed"
}

# mentions REGEXP COMMAND... succeeds if the output matches, whatever the exit status. It is for error messages, and
# for commands that can fail after they have printed the answer. An unrelated error must not match the expression.
mentions() { grep -E -- "$1" <<<"$("${@:2}" 2>&1)"; }

# attribute NODE NAME prints a node's attribute.
attribute() { berth node status -t "{{index .attributes \"$2\"}}" "$1"; }

# detail KIND NAME FIELD prints a field of a resource's status.
detail() { berth describe "$1" "$2" | awk -F '"' -v field="$3" '$1 ~ "^" field " +$" { print $2 }'; }
