# Prometheus passes the conformance checks, through its HTTP API. A record is a scraped sample that a query has returned.
# pack: monitoring
# image: busybox
# image: prometheus apache2-utils curl
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2016,SC2034,SC2317 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"

small=(-set size=512MiB -set cpu=500m -set memory=256MiB -set interval=1s)
pack=monitoring members=1 tls_port=9090 values=("${small[@]}" -set scope=network -set 'services=["db-target"]')
skip[lose_member]="no member has a copy of another's samples, so this is the same as lose_all"

# Each installation scrapes its own file of the job "target".
install() {
	show berth pack install "$2" "$1" "${values[@]}" -set "services=[\"$1-target\"]" "${@:3}"
	secret "$1/password" >"$LAB/$1.password"
	start_client "$1"
}
prepare() {
	berth image build -tag target:1 busybox && berth apply -f - <<-END
		job "target" {
		  group "target" {
		    network {
		      port "http" { to = 8080 }
		    }
		    dynamic "service" {
		      for_each = ["db", "copy"]
		      content {
		        name = "\${service.value}-target"
		        port = "http"
		        meta = { metrics_path = "/\${service.value}" }
		      }
		    }
		    task "target" {
		      driver = "container"
		      config {
		        image      = "images.berth/$BERTH_NAMESPACE/target:1"
		        entrypoint = ["tini", "--", "busybox", "httpd", "-f", "-p", "8080", "-h", "/tmp"]
		      }
		    }
		  }
		}
	END
}
member_alloc() { instances "$1" | cut -d ' ' -f 6 | first_line; }

query() { client curl -fsSk -m 10 -u "admin:$(password "$1")" "https://$(endpoint "$1"):9090/api/v1/query" --data-urlencode "query=$2"; }
# offer NAME COMMAND EXPRESSION serves the output of a command until the expression has a result.
offer() {
	local out status=1
	berth job exec target -- sh -c "$2 >/tmp/new && mv /tmp/new /tmp/$1" || return
	for _ in $(seq 8); do
		out=$(query "$1" "$3") || break
		[[ $out != *'"value"'* ]] || { status=0 && break; }
		sleep 1
	done
	berth job exec target -- rm "/tmp/$1" && return $status
}
put() { offer "$1" "echo 'record{n=\"$2\"} 1'" "record{n=\"$2\"}"; }
put_bulk() {
	local name=bulk_$RANDOM
	offer "$1" "seq -f '$name{n=\"%g\"} 1' 3000" "count($name)"
}
records() {
	local out
	out=$(query "$1" 'count by (n) (last_over_time(record[1d]))') && { grep -oP '"n":"\K[0-9]+' <<<"$out" || true; }
}

step_special() {
	local old
	note 'Alertmanager receives alerts over TLS'
	berth var put alerts/alertmanager config='{route: {receiver: none}, receivers: [name: none]}'
	show berth pack upgrade db -set alertmanager_config=alerts/alertmanager -set 'rules=groups: [{name: own, rules: [{alert: Always, expr: vector(1)}]}]'
	until_true prints Always berth pack run db alerts
	note 'A password with quotes in the variable takes effect'
	old=$(password db)
	echo 'a "b" \c' >"$LAB/db.password"
	berth var put db/password value="$(password db)"
	write db
	until_true healthy db
	printf %s "$old" >"$LAB/db.password"
	show berth pack upgrade db -secret password=@"$LAB/db.password"
	until_true prints Always berth pack run db alerts
	show berth pack upgrade db -unset alertmanager_config -unset rules
}

# The previous release does not run in a project.
step_upgrade() {
	local released before
	released=$(released_pack)
	cp -rT "$released" "$LAB/released"
	cp "$released/../../../../packaging/prometheus/alerts.yml" "$LAB/released/files" # as the catalogue does
	export BERTH_NAMESPACE=default
	show berth pack install "$LAB/released" old "${small[@]}"
	until_true prints ',"1"\]' berth pack run old query expr='sum(berth_leader)'
	# The current time in whole seconds can precede the first sample.
	before=$(output_of prints ',"[0-9.]+"\]' berth pack run old query expr='max(timestamp(berth_leader))' | grep -oP ',"\K[0-9.]+(?="\])')
	show berth pack upgrade old "$(source_of_pack)"
	prints ',"1"\]' berth pack run old query expr="sum(berth_leader @ $before)"
	until_true prints ',"1"\]' berth pack run old query expr="sum(berth_leader and timestamp(berth_leader) > $(date +%s))"
}

conform
