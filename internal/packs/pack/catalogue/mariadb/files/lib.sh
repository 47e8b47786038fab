# Functions that start.sh and action.sh share. Each member serves one line on its state port:
#
#   waiting TOKEN UUID SEQNO   MariaDB is stopped. UUID is "empty" without data, "partial" after an
#                              interrupted state transfer, and "damaged" if crash recovery failed
#   starting                   MariaDB runs, but is not in sync with a quorum
#   synced                     MariaDB is in sync with a quorum
# shellcheck shell=sh

log() { echo "$*" >&2; }
store() { sh /local/store.sh "$@"; }
replicas() { cat /local/replicas; }
address() { getent ahostsv4 "m$1.$MEMBERS" | awk '{ print $1; exit }'; }

# The operating system's user app is an administrator on the socket.
sql() { timeout 10 mariadb --no-defaults --skip-ssl --socket /tmp/mariadb.sock --user app --batch --skip-column-names -e "SET wsrep_sync_wait = 0; $1"; }

# importing succeeds until the job NAME-import has loaded the whole backup.
importing() { [ ! -e /data/db/mysql/berth_imported.frm ] && store restoring; }

# survey COUNT prints "INDEX STATE" for the first COUNT members.
survey() {
	for i in $(seq 0 $(($1 - 1))); do
		state=$(timeout 3 socat -u "TCP4:m$i.$MEMBERS:$BERTH_PORT_STATE" - 2>/dev/null) || true
		echo "$i ${state:-missing}"
	done
}

# lacks_donor reads a survey, and succeeds if no member is synced or missing while one with data waits for an election.
# A member that waits for a state transfer would delay that election by five minutes.
lacks_donor() { awk '$2 == "synced" || $2 == "missing" { donor = 1 } $2 == "waiting" && $4 ~ /-/ { waits = 1 } END { exit donor || !waits }'; }

# elect reads a survey and prints the member to start the cluster from: the one with the most
# transactions, or member 0 if none has data. Unless $1 is "force", it prints nothing while a member
# that it cannot compare might have more.
elect() {
	awk -v force="${1:-}" '
		$2 == "starting" || $2 == "synced" { running = 1; next }
		$2 != "waiting" || $4 == "damaged" { unsure = 1; next }
		$4 == "empty" { empty++; next }
		$4 == "partial" { next }
		$4 !~ /^[0-]+$/ { if (uuid != "" && uuid != $4) unsure = 1; uuid = $4 }
		best == "" || $5 + 0 > seqno { best = $1; seqno = $5 + 0 }
		END { if (!running && (!unsure || force == "force")) print (empty == NR ? 0 : best) }'
}
