#!/usr/bin/env bash
# Shows a load balancer, autoscaling and scale to zero on the three hosts of e2e/cloudlab.
# Usage: cloudlab run balancer.sh
# shellcheck source=e2e/cloudlab/lib.sh
. "$(dirname "$0")/../cloudlab/lib.sh"
cd "$(dirname "$0")/../.."
url=https://192.0.2.100:8443
get() { curl -fsS --noproxy '*' --cacert "$LAB/ca.pem" "$@"; }
# group TEMPLATE prints fields of the summary of the job's group.
group() { berth job status -t "{{range .groups}}$1{{end}}" shop; }
timed_request() {
	echo "\$ curl --cacert ca.pem $url"
	get -w 'answered in %{time_total} s\n' $url
}

say 'The operator reserves addresses for load balancers'
pool='address_pool "default" { ranges = ["192.0.2.100-192.0.2.109"] }'
echo "$pool"
berth apply -f - <<<"$pool"

say 'One apply puts a service behind HTTPS'
show berth apply -f examples/networks/scale-to-zero.hcl
berth certificate ca >"$LAB/ca.pem"
show berth get load_balancer shop
timed_request

say 'The service scales up under load'
echo "\$ curl --cacert ca.pem --rate 30/s '$url/?[1-100000]' &"
curl -fsSN --fail-early --noproxy '*' --cacert "$LAB/ca.pem" --rate 30/s "$url/?[1-100000]" >"$LAB/answers" &
load=$!
until_true grep -F 'shop.web[2]' "$LAB/answers"
kill $load || fail 'a request failed'
sort "$LAB/answers" | uniq -c
show berth job scale -status shop

say 'Without requests it goes to standby, and the next request wakes it'
until_true prints '^0$' group '{{.running}}'
show berth job status
timed_request
until_true prints 'woken by new work' berth job scale -status shop

say 'Later it stops, and the load balancer holds the next request until an instance is ready'
until_true prints '^0$' berth alloc status -filter 'job == "shop" and status == "running"' -t '{{len .}}'
show berth job status
timed_request
show berth job scale -status shop

say 'Done'
