# A converted Kubernetes application runs: nginx behind an Ingress, Redis in a StatefulSet, and a network policy.
# image: nginx redis-server curl
# needs: haproxy ovn-northd
# shellcheck shell=bash source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"

say 'Convert and apply'
berth image build -tag app:1 nginx redis-server curl
berth job convert "$(dirname "$0")/../../../examples/convert/kubernetes.yaml" >"$LAB/app.hcl"
show berth apply -f "$LAB/app.hcl"
in_web() { berth job exec -task nginx web -- "$@"; }

say 'The init containers ran in order, and the Service and the Ingress lead to nginx'
until_true prints '^web-0 is visit 1$' in_web curl -fsS --max-time 5 http://web.default/
until_true prints '^web-0 is visit 1$' in_web curl -fsS --max-time 5 -H 'Host: visits.example' http://berth-lb-visits/

say 'A directory and a file are mounted inside a ConfigMap, which stays read-only'
prints '^change-me1$' in_web cat /config/redis/password /config/state/count
refused 'Read-only' in_web touch /config/new

say 'Redis has its password and its volume'
mentions NOAUTH in_web redis-cli -h redis-0.redis get visits
prints '^data-redis-0 ' berth volume list

say 'The policy refuses what it does not list'
until_true mentions 'Failed to connect|Connection timed out' berth job exec redis -- curl -sS --max-time 5 http://web/

say 'The qualified hostname of a StatefulSet resolves in other pods'
name=$(berth job exec redis -- hostname -f)
[ "$name" = redis-0.redis.default.berth ] || fail "hostname -f prints $name"
mentions NOAUTH in_web redis-cli -h "$name" get visits
