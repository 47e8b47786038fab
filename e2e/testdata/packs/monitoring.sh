#!/usr/bin/env bash
# Prometheus scrapes a secured cluster without a token, and follows its servers and its CA.
# hosts: 3
# pack: monitoring
# shellcheck disable=SC2016 # single quotes protect text for other programs
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"

# returns VALUE EXPRESSION succeeds if promtool reports the value.
returns() { prints "=> $1 @" in_image PACK:monitoring promtool query instant "http://admin:$password@$address" "$2"; }
# scraped waits until every server has been scraped again.
scraped() { until_true returns "$1" "count(up{job=\"berth-servers\"} == 1 and timestamp(up) > $(date +%s) + 2)"; }
with_identity() { berth job exec prom -- sh -c 'curl -s --cacert /local/ca.pem -H "Authorization: Bearer $(cat /secrets/identity.jwt)" "$0"' "https://192.0.2.1:7460$1"; }

say 'An agent and a service offer metrics'
echo 'agent {
  metrics { address = "0.0.0.0:7470" }
}' >"$LAB/h2/agent.d/metrics.hcl"
cloudlab stop h2 agent
cloudlab start h2 agent
berth namespace apply shop
berth job run -n shop - <<'END'
job "till" {
  group "g" {
    network {
      port "http" {}
    }
    service "till" {
      port = "http"
      tags = ["metrics"]
      meta = { metrics_path = "/stats" }
    }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo orders_total 7 >stats; exec busybox httpd -f -p $BERTH_PORT_HTTP"]
      }
    }
  }
}
END

say 'Install'
echo 'groups: [{name: own, rules: [{alert: Orders, expr: orders_total > 5, annotations: {summary: "{{ $value }} orders"}}]}]' >"$LAB/rules.yml"
developer=$(berth token create dev developer:default -t '{{.secret}}')
BERTH_TOKEN=$developer mentions 'in every namespace' berth pack install monitoring prom || fail 'a tenant may monitor all namespaces'
show berth pack install monitoring prom -set tls=false -set size=512MiB -set cpu=1 -set memory=256MiB -set interval=2s -set-file rules="$LAB/rules.yml"
password=$(secret prom/password) address=$(address_of prom | tr ' ' :)
prints Unauthorized curl -s --noproxy '*' "http://$address/api/v1/query?query=up"
scraped 3
until_true returns 1 'sum(berth_leader)'
until_true returns 1 'count(berth_host_memory_bytes{node="h2"})'
until_true returns 1 'sum(berth_job_instances_ready{namespace="shop"})'
until_true returns 7 'sum(orders_total{namespace="shop"})'
until_true prints '"alertname":"Orders"' berth pack run prom query

say 'A wrong rule is refused while the server keeps running'
refused 'could not parse expression' berth pack upgrade prom -set 'rules=groups: [{name: own, rules: [{alert: A, expr: up ===}]}]'
returns 7 'sum(orders_total)'
show berth pack rollback prom

say 'Two Alertmanagers send an alert once'
mkdir -p "$LAB/hook/cgi-bin"
printf '#!/bin/sh\nhead -c "$CONTENT_LENGTH" >>%s\necho >>%s\nprintf "Content-Type: text/plain\\r\\n\\r\\n"\n' "$LAB/hook/log" "$LAB/hook/log" >"$LAB/hook/cgi-bin/hook"
chmod +x "$LAB/hook/cgi-bin/hook"
nsenter --net=/run/netns/h1 busybox httpd -f -p 192.0.2.1:8099 -h "$LAB/hook" &
hook=$!
route() {
	berth var put alerts/alertmanager config="route: {receiver: none, group_by: [alertname], group_wait: 1s, routes: [{receiver: hook, matchers: [alertname=$1]}]}
receivers: [{name: none}, {name: hook, webhook_configs: [url: 'http://192.0.2.1:8099/cgi-bin/hook']}]"
}
amtool() { berth job exec prom-alertmanager -- sh /local/amtool.sh "$@"; }
route Other
show berth pack upgrade prom -set alertmanager_config=alerts/alertmanager -set replicas=2
address=$(address_of prom | tr ' ' :)
prints Unauthorized curl -s --noproxy '*' "http://$(address_of prom-alertmanager | tr ' ' :)/api/v2/alerts"
until_true prints Orders berth pack run prom alerts
joined() { [ "$(amtool cluster show -o json | grep -o '"address"' | wc -l)" -eq 2 ]; }
until_true joined
route Orders
until_true grep -q '7 orders' "$LAB/hook/log"
sleep 25 # the second member would send after 15 s
[ "$(grep -c . "$LAB/hook/log")" -eq 1 ] || fail "the alert was repeated: $(cat "$LAB/hook/log")"
kill $hook
show berth pack upgrade prom -set alertmanager_config= -set replicas=1
address=$(address_of prom | tr ' ' :)

say 'The identity reads nothing but metrics'
prints '^berth_leader' with_identity /v1/metrics
prints unauthenticated with_identity /v1/jobs

say 'The CA is rotated'
show berth cluster ca rotate
until_true berth cluster ca rotate -finish
scraped 3

say "A lost server raises one of Berth's alerts"
lost=h3
[ "$(host_of prom)" != h3 ] || lost=h1
isolate $lost
until_true returns 0 "up{server=\"$lost\"}"
until_true returns 1 'count(ALERTS{alertname="BerthServerUnresponsive"})'
rejoin $lost
scraped 3

say 'An upgrade keeps the samples, and limits the scope to the namespace'
before=$(date +%s)
show berth pack upgrade prom -set scope=namespace
scraped 3
returns 7 "sum(orders_total @ $before)"
targets=$(with_identity /v1/prometheus/services)
prints '^\[' echo "$targets" >/dev/null || fail "the identity cannot list services: $targets"
omits '"shop"' echo "$targets" || fail 'the identity sees another namespace'
