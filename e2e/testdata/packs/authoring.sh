#!/usr/bin/env bash
# The pack of `berth pack init`, the example with volumes, and a rollout that is ordered by role.
# image: busybox
set -euo pipefail
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"
counter=$(realpath "$(dirname "$0")/../../../examples/packs/counter")
cd "$LAB"

page() {
	local address port
	read -r address port < <(address_of "$1")
	curl -fsS -m 5 -u "admin:$(secret "$1/password")" "http://$address:$port/"
}
counts() { [ "$(berth pack run "$1" count | xargs)" = "$2" ]; }

say "Two installations of a new pack share a node and an image"
show berth pack init hello
show berth pack install ./hello one
# shellcheck disable=SC2016 # the text must stay as it is
show berth pack install ./hello two -set 'greeting=$(id) "two"'
until_true prints '^Hello$' page one
until_true prints '^\$\(id\) "two"$' page two
berth pack upgrade one -set greeting=Hi
until_true prints '^Hi$' page one
berth pack rollback one
until_true prints '^Hello$' page one
show berth pack status one
berth pack uninstall -delete-data -yes one
berth pack uninstall -delete-data -yes two

say "Volumes outlive a stop and an uninstall, and a clone copies them"
berth pack install "$counter" hits -set replicas=2
berth pack stop hits
show berth pack clone -data hits copy
until_true counts copy "2 2"
[ "$(secret copy/token)" = "$(secret hits/token)" ] || fail "the clone has another secret"
berth pack start hits
until_true counts hits "2 2"
berth pack uninstall hits
berth pack install "$counter" hits
until_true counts hits "3 3"
show berth pack status hits
show berth pack uninstall -delete-data -yes hits
berth pack install "$counter" hits
until_true counts hits 1
until_true counts copy "2 2"

say "The primary is replaced last"
mkdir roles
cat >roles/pack.hcl <<'END'
pack "roles" {
  version     = "1"
  description = "Member 1 is the primary"
}
variable "release" { default = 1 }
job {
  name = pack.name
  update {
    min_healthy_time = "1s"
    order            = ["${pack.name}-rw"]
  }
  group "member" {
    count = 3
    stateful { order = "parallel" }
    service {
      name = "${pack.name}-rw"
      check "script" {
        on       = "routing"
        interval = "1s"
        command  = ["/bin/sh", "-c", "test $BERTH_ALLOC_INDEX = 1"]
      }
    }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["${var.release}000"]
      }
    }
  }
}
END
berth pack install ./roles db
until_true ready db-rw 1
berth pack upgrade db -set release=2
order=$(berth alloc status -t '{{range .}}{{.job}} {{.job_version}} {{.create_revision}} {{or .index 0}}{{"\n"}}{{end}}' | awk '$1 == "db" && $2 == 2' | sort -nk3 | awk '{ print $4 }' | xargs)
[ "$order" = "2 0 1" ] || fail "the members were replaced in the order $order"
