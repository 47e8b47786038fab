# On a project's network, Prometheus scrapes Redis, and a function serves behind its load balancer.
# pack: monitoring
# pack: redis metrics=true
# pack: function
# needs: ovn-northd haproxy
# shellcheck shell=bash source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"
enter_project shop

say 'Metrics'
show berth pack install monitoring prom -set scope=network -set 'services=["cache-metrics"]' -set size=512MiB -set memory=256MiB -set interval=2s
show berth pack install redis cache -set size=512MiB -set metrics=true -set 'allow_from=["group:prom"]'
until_true prints '"service":"cache-metrics".*,"1"\]' berth pack run prom query expr=redis_up

say 'A function'
show berth pack install function hello -set cpu=400m
in_project() { berth job exec prom -- curl -sS -m 60 "$@"; }
until_true prints '"hello": ?"you"' in_project -k -u "app:$(secret hello/password)" 'https://berth-lb-hello:8080/?name=you'
prints '^10\.64\.' address_of hello
! timeout 3 bash -c ': </dev/tcp/127.0.0.1/8080' 2>/dev/null || fail 'the function listens on the node'
say 'Done'
