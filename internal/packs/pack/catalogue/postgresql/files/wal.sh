#!/bin/sh
# Transfers files to and from the archive. PostgreSQL runs it in the data directory.
#   put|get NAME PATH       a WAL file of this installation
#   restore NAME PATH       a WAL file of the installation in restore_from, which may be this one
#   unpack BACKUP DIRECTORY a base backup of that installation
set -eu
run=/run/postgresql
temp=$(mktemp)
trap 'rm -f "$temp"' EXIT

request() {
	curl --silent --show-error --connect-timeout 2 --speed-time 20 --cacert $run/ca.pem --cert $run/member.pem "$@"
}

case $1 in
put)
	system="System-Id: $(od -An -tx8 -N8 global/pg_control)"
	[ "$(request --head -H "$system" -o /dev/null -w '%{http_code}' "$ARCHIVE/backups/wal/$2")" != 200 ] || exit 0
	zstd -1qc "$3" >"$temp"
	request --fail-with-body -H "$system" -H Expect: -T "$temp" "$ARCHIVE/backups/wal/$2"
	;;
get)
	request --fail -o "$temp" "$ARCHIVE/backups/wal/$2" 2>/dev/null
	zstd -dqc "$temp" >"$3"
	;;
restore)
	# PostgreSQL takes an exit code up to 125 for the end of the archive, so other failures need a higher one.
	case $(request --retry 10 --retry-all-errors -o "$temp" -w '%{http_code}' "$ARCHIVE/source/wal/$2") in
	200) zstd -dqc "$temp" >"$3" || exit 200 ;;
	404) exit 1 ;;
	*) exit 200 ;;
	esac
	;;
unpack)
	# The shell has no pipefail, so a failed download leaves a mark.
	{ request --fail "$ARCHIVE/source/base/$2/base.tar.zst" || echo failed >"$temp"; } | tar --zstd -x -C "$3"
	{ request --fail "$ARCHIVE/source/base/$2/pg_wal.tar" || echo failed >"$temp"; } | tar -x -C "$3/pg_wal"
	[ ! -s "$temp" ]
	;;
esac
