package convert

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

func dockerJob(group, task, image, config string) string {
	return fmt.Sprintf("job \"j\" {\ngroup \"g\" {\n%s\ntask \"t\" {\ndriver = \"docker\"\n%s\nconfig {\nimage = %q\n%s\n}\n}\n}\n}", group, task, image, config)
}

func TestAbsoluteSourcesAreOnTheHost(t *testing.T) {
	const template = "template {\ndata = \"x\"\ndestination = \"local/a\"\n}"
	for _, c := range []struct{ source, task, want string }{
		{"/local/a", "", "/local/a"},
		{"/local/a", template, "/local/a"},
		{"/local", "", "/local"},
		{"/alloc/data", "", "/alloc/data"},
		{"/secrets/a", "", "/secrets/a"},
		{"${NOMAD_TASK_DIR}/data", template, "/local/data"},
		{"${NOMAD_TASK_DIR}/a", template, "a"},
		{"local/a", template, "a"},
	} {
		for _, form := range []string{`volumes = ["%s:/t"]`, `mounts = [{type = "bind", source = "%s", target = "/t"}]`} {
			config := fmt.Sprintf(form, c.source)
			behaviourCase{input: config, has: fmt.Sprintf("host_path = %q", c.want), lacks: "create"}.check(t, dockerJob("", c.task, "redis:7", config))
		}
	}
}

func TestNoteKinds(t *testing.T) {
	service := func(settings string) string { return "name: p\nservices:\n  a: {" + settings + "}\n" }
	mount := func(source string) string { return service(`image: redis, volumes: ["` + source + `:/s"]`) }
	remote := func(options string) string { return mount("vol") + "volumes: {vol: {driver_opts: {" + options + "}}}" }
	csi := func(settings string) string {
		return dockerJob("volume \"data\" {\ntype = \"csi\"\nsource = \"data\"\n"+settings+"\n}", "", "redis:7", "")
	}
	template := func(data string) string {
		return dockerJob("", fmt.Sprintf("template {\ndestination = \"local/c\"\ndata = %q\n}", data), "redis:7", "")
	}
	pair := func(a, b string) string { return service("image: redis, "+a) + "  b: {" + b + "}" }
	const none translate.Kind = ""
	const consul = "Consul's API"
	for _, c := range []struct {
		src, text string
		kind      translate.Kind
	}{
		{csi(`access_mode = "single-node-writer"`), "-size SIZE -pool POOL data", translate.Step},
		{csi(`access_mode = "single-node-writer"`), "run on one node", none},
		{csi(`access_mode = "multi-node-reader-only"`), "run on one node", none},
		{csi(`access_mode = "multi-node-multi-writer"`), "mount its filesystem on each node", translate.Step},
		{dockerJob("", "", "redis:7", `args = ["${NOMAD_ALLOC_DIR}/logs/a.stdout.0"]`), "${BERTH_ALLOC_ID}/logs", translate.Step},
		{dockerJob("", "", "traefik:v3", ""), "providers.file.directory", translate.Step},
		{template("formation.backend = rabbit_peer_discovery_consul"), consul, translate.Differs},
		{template("formation.consul.host = h"), consul, translate.Differs},
		{template("storage \"consul\" {}"), consul, translate.Differs},
		{template("ring:\n  store: consul\n"), consul, translate.Differs},
		{template("consul:\n  host: h\n"), consul, translate.Differs},
		{dockerJob("", `env { PATRONI_CONSUL_HOST = "h" }`, "redis:7", ""), consul, translate.Differs},
		{dockerJob("", "", "redis:7", `args = ["-consul-addr", "h"]`), consul, translate.Differs},
		{dockerJob("", "", "redis:7", `args = ["consul://h"]`), consul, translate.Differs},
		{template("# store: consul\nstore: db.service.consul\njob_name: consul\n{{ key \"consul/host\" }}"), consul, none},
		{template(`{{ nomadVar " a/b " }}`), `var put "a/b" `, translate.Step},
		{template(`{{ nomadVar " a/b " }}`), "valid variable path", none},
		{template(`{{ nomadVar "a/b@prod" }}`), "valid variable path", translate.Differs},
		{template(`{{ key "a b" }}`), "valid variable path", translate.Differs},
		{dockerJob("", "", "redis:7", `extra_hosts = ["db:${attr.unique.network.ip-address}"]`), "replace the name with ${node.address}", translate.Differs},
		{dockerJob("", "", "redis:7", `extra_hosts = ["db:${meta.db}"]`), "not NAME:IP", translate.Differs},
		{dockerJob("", "resources { disk = 10 }", "redis:7", ""), "Nomad ignores it", translate.Info},
		{pair("hostname: a.test", "image: redis"), "cannot resolve a.test", translate.Step},
		{pair(`hostname: a.test, command: "https://a.test/"`, "image: redis"), "a.test does not resolve", none},
		{pair("hostname: a.test", "image: redis, environment: {HOST: a.test}"), "a.test does not resolve", translate.Differs},
		{service("image: redis, hostname: a.test"), "a.test", none},
		{pair(`ports: ["80-82:80-82"]`, `image: redis, ports: ["127.0.0.1:81:80"]`), "a and b both publish", translate.Differs},
		{pair(`ports: ["53:53"]`, `image: redis, ports: ["53:53/udp"]`), "both publish", none},
		{pair(`ports: ["127.0.0.2:80:80"]`, `image: redis, ports: ["127.0.0.1:80:80"]`), "both publish", none},
		{pair(`command: "tcp://b:2375"`, `image: "docker:27-dind"`), "Docker's API", none},
		{pair(`command: "tcp://d:2376"`, `image: "docker:dind", networks: {default: {aliases: [d]}}`), "Docker's API", none},
		{pair(`command: "tcp://b:2375,tcp://c:2375"`, `image: "docker:dind"`), "Docker's API at tcp://c", translate.Differs},
		{csi("per_alloc = true"), "per_instance", translate.Step},
		{mount("/run/containerd/containerd.sock"), "namespace berth", translate.Differs},
		{mount("/run/k3s/containerd"), "namespace berth", translate.Differs},
		{mount("/var/run/crio/crio.sock"), "not visible", translate.Differs},
		{mount("/run/user/1000/podman"), "not visible", translate.Differs},
		{mount("/run/mysqld/mysqld.sock"), "not visible", none},
		{service("image: team/app, pull_policy: never"), "docker save team/app", translate.Step},
		{service("image: nodenv:1.0.0"), "docker save nodenv:1.0.0", translate.Step},
		{service("image: localhost/app"), "docker save", translate.Step},
		{service("image: team/app") + "  b: {image: team/app, build: .}", "docker save", translate.Step},
		{service("image: app, build: ."), "docker save", none},
		{service("image: postgres:17"), "docker save", none},
		{service("image: localhost:5000/app"), "docker save", none},
		{dockerJob("", "", "team/app:local", ""), "docker save", translate.Step},
		{remote(`type: nfs, o: "addr=nas,soft", device: ":/x"`), "mount -t nfs -o soft nas:/x DIRECTORY", translate.Step},
		{remote(`type: nfs4, o: "addr=fd00::1", device: ":/a b"`), "-o defaults '[fd00::1]:/a b' DIRECTORY", translate.Step},
		{remote(`type: nfs, o: ro, device: "nas:/x"`), "-o ro nas:/x DIRECTORY", translate.Step},
		{remote(`type: cifs, o: "addr=nas,password=x", device: //nas/x`), "-o addr=nas,password=PASSWORD //nas/x DIRECTORY", translate.Step},
		{service("image: redis, logging: {driver: fluentd}"), "fluentd", translate.Differs},
		{service("image: redis, networks: {default: {aliases: [a.local]}}") + "  b: {image: redis}", "a.local does not resolve", translate.Differs},
		{service("image: containrrr/watchtower"), "skopeo inspect", translate.Step},
		{service("image: containrrr/watchtower"), "remain in Docker", translate.Differs},
		{service("image: willfarrell/autoheal"), `on = "both"`, translate.Step},
		{dockerJob("", "", "containrrr/watchtower", ""), "skopeo inspect", translate.Step},
		{dockerJob("", "", "redis:7", "port_map { p = 80 }"), "no port has this label", translate.Info},
		{dockerJob("", `env { A = "${NOMAD_PORT_p}" }`, "redis:7", "port_map { p = 80 }"), "no such port", translate.Differs},
		{dockerJob("", `service { port = "p" }`, "redis:7", "port_map { p = 80 }"), "write 80 where", translate.Differs},
	} {
		r, err := Convert(t.Context(), []byte(c.src), translate.Options{Dir: t.TempDir()})
		if err != nil {
			t.Errorf("%s: %v", c.src, err)
			continue
		}
		got := none
		if i := slices.IndexFunc(r.Notes, func(n translate.Note) bool { return strings.Contains(n.Text, c.text) }); i >= 0 {
			got = r.Notes[i].Kind
		}
		if got != c.kind {
			t.Errorf("%s\nthe note with %q has the kind %q, want %q:\n%s", c.src, c.text, got, c.kind, formatNotes(r))
		}
	}
}

func TestComposeFileVariable(t *testing.T) {
	for env, want := range map[string]string{
		"COMPOSE_FILE=compose.yaml:b.yaml":                               `"team/listed"`,
		"COMPOSE_FILE=./compose.yaml,b.yaml\nCOMPOSE_PATH_SEPARATOR=','": `"team/listed"`,
		"COMPOSE_FILE=compose.yaml":                                      `"team/base"`,
		"COMPOSE_FILE=":                                                  `"team/adjacent"`,
		"COMPOSE_FILE=b.yaml:compose.yaml":                               "starts with another file",
		"COMPOSE_FILE=compose.yaml:missing.yaml":                         "missing.yaml: no such file",
		"COMPOSE_FILE=compose.yaml" + strings.Repeat(":b.yaml", 64):      "more than 64 files",
	} {
		dir := t.TempDir()
		for name, text := range map[string]string{
			".env": env, "b.yaml": "services: {a: {image: team/listed}}", "compose.override.yaml": "services: {a: {image: team/adjacent}}",
		} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		r, err := Convert(t.Context(), []byte("services: {a: {image: team/base}}"), translate.Options{Filename: "compose.yaml", Dir: dir})
		got := fmt.Sprint(err)
		if err == nil {
			got = string(r.Spec)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: want %s, got:\n%s", env, want, got)
		}
	}
}
