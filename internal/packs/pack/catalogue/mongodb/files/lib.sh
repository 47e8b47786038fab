# Functions that start.sh and action.sh share.
# shellcheck shell=sh
store() { sh /local/store.sh "$@"; }
member() { ACTION=$1 mongosh --nodb --quiet --norc /local/member.js; }

# The file "configured" exists once the member has joined, and has the digest of the passwords that it has set.
passwords() { sha256sum /secrets/peer-key /secrets/password /secrets/root-password | sha256sum; }
is_current() { [ "$(cat /data/db/configured 2>/dev/null)" = "$(passwords)" ]; }
