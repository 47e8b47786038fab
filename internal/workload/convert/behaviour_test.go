package convert

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/workload/convert/compose"
	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

// behaviourCase is a part of an input, with text that its spec must have or lack. Comments and
// layout are ignored.
type behaviourCase struct {
	input, has, lacks string
	// differs is part of a note about a difference in behaviour. If it is empty, there is no such note.
	differs string
}

func (c behaviourCase) check(t *testing.T, src string) {
	t.Helper()
	r, err := Convert(t.Context(), []byte(src), translate.Options{Dir: t.TempDir()})
	if err == nil {
		err = r.Invalid
	}
	if err != nil {
		t.Errorf("%s: %v", c.input, err)
		return
	}
	lines := slices.DeleteFunc(strings.Split(string(r.Spec), "\n"), func(line string) bool { return strings.Contains(line, format.CommentPrefix) })
	spec := strings.Join(strings.Fields(strings.Join(lines, " ")), " ")
	if !strings.Contains(spec, c.has) || c.lacks != "" && strings.Contains(spec, c.lacks) {
		t.Errorf("%s:\nwant %s\nwithout %s\ngot %s", c.input, c.has, c.lacks, spec)
	}
	noted := slices.ContainsFunc(r.Notes, func(n translate.Note) bool { return n.Kind == translate.Differs && strings.Contains(n.Text, c.differs) })
	if noted != (c.differs != "") {
		t.Errorf("%s: want the difference %q, got:\n%s", c.input, c.differs, formatNotes(r))
	}
}

func TestComposeBehaviour(t *testing.T) {
	const other = "\n  b: {image: b, %s}"
	for _, c := range []behaviourCase{
		{input: "}", has: `restart { on = "failure" attempts = 0 } reschedule { attempts = 0 }`},
		{input: "}", has: `memory_max = "1TiB"`},
		{input: "restart: always}", has: `mode = "delay"`, lacks: "failure"},
		{input: "restart: on-failure}", has: `on = "failure" attempts = 20 mode = "delay"`, lacks: "reschedule"},
		{input: `restart: "on-failure:5"}`, has: `attempts = "5"`},
		{input: "deploy: {restart_policy: {delay: 5s}}}", has: `delay = "5s"`, lacks: "failure"},
		{input: `ports: ["53:53/udp", "53:5353"]}`, has: `static = 53 to = 53 protocol = "udp" } port "p5353" { static = 53 to = 5353 protocol = "tcp"`},
		{input: `ports: ["127.0.0.1:80:8080"]}`, has: `host_address = "127.0.0.1"`},
		{input: `ports: ["[::1]:80:8080"]}`, lacks: "port ", differs: "::1"},
		{input: `ports: ["5000:5000/sctp"]}`, lacks: "port ", differs: "sctp"},
		{input: `ports: ["10000-11000:10000-11000/udp"]}`, has: "count = 1001"},
		{input: `ports: ["10000-10299:20000-20299"]}`, has: "static = 10256 to = 20256 count = 44"},
		{input: "ports: [\"80:80\"], networks: [n]}\nnetworks: {n: {internal: true}}", lacks: "port ", differs: "outside addresses"},
		{input: "networks: [n]}" + fmt.Sprintf(other, "") + "\nnetworks: {n: {}}", differs: "share no network"},
		{input: "networks: [n]}" + fmt.Sprintf(other, "networks: [n]") + "\nnetworks: {n: {}}"},
		{input: "depends_on: [b]}" + fmt.Sprintf(other, "healthcheck: {test: ok}"), has: `wait_for "b" {}`, lacks: "template"},
		{input: "depends_on: {b: {condition: service_healthy}}}" + fmt.Sprintf(other, ""), has: `service "p-b-health" { check "image"`},
		{input: "depends_on: {b: {condition: service_completed_successfully}}}" + fmt.Sprintf(other, "restart: always"), has: `condition = "completed"`},
		{input: `network_mode: "service:b", restart: always}` + fmt.Sprintf(other, ""), has: "sidecar = true", lacks: `group "a"`},
		{input: "hostname: h, environment: {B: p-b-1}}" + fmt.Sprintf(other, ""), has: `["b", "p-b-1"]`},
		{input: "volumes: [/cache]}", has: `source = "p_a-cache" }`},
		{input: "volumes: [\"vol:/v:ro\"]}" + fmt.Sprintf(other, `volumes: ["vol:/v"]`) + "\nvolumes: {vol: {}}", has: `access = "read-only"`, lacks: "read_only = true populate"},
		{input: "volumes: [{type: volume, source: vol, target: /v, volume: {nocopy: true, subpath: s}}]}\nvolumes: {vol: {}}", has: `subpath = "s"`, lacks: "populate"},
		{input: "volumes: [\"vol:/v\"]}\nvolumes: {vol: {driver_opts: {type: none, o: bind, device: /srv}}}", has: `host_path = "/srv"`},
		{input: `volumes_from: ["b:ro"]}` + fmt.Sprintf(other, `volumes: ["/srv:/srv"]`), has: `path = "/srv" }`},
		{input: "volumes: [\"vol:/v:z\"]}\nvolumes: {vol: {}}", has: "populate = true"},
		{input: `volumes: ["/srv:/srv:rshared"]}`, has: `propagation = "rslave"`},
		{input: `volumes: ["/srv:/srv:rshared"], cap_add: [SYS_ADMIN]}`, differs: "rshared"},
		{input: `volumes: ["/srv:/srv"]}`, has: "stateful"},
		{input: `volumes: ["/var/run/docker.sock:/var/run/docker.sock"]}`, differs: "not visible"},
		{input: `tmpfs: "/t:size=64m,mode=0700,uid=1,gid=2", group_add: [video]}`, has: `size = "64MiB" mode = "0700" owner = "1:2"`},
		{input: "secrets: [{source: s, uid: \"5\", mode: 0o400}]}\nsecrets: {s: {external: true}}", has: `perms = "0400" owner = "5"`},
		{input: "logging: {options: {max-size: 1g, max-file: \"3\"}}}", has: `max_file_size = "1024MiB"`},
		{input: "environment: {URL: \"http://host.docker.internal:1\"}, extra_hosts: [\"host.docker.internal:host-gateway\"]}", has: "http://${node.address}:1"},
		{input: `links: ["b:a"]}` + fmt.Sprintf(other, ""), differs: "resolves to both a and b"},
		{input: "}\n  B_1: {build: .}", has: `image = "p-b_1"`},
		{input: "tty: true, stdin_open: true}", has: "tty = true interactive = true"},
		{input: `devices: [/dev/dri, "/dev/ttyUSB0:/dev/modem:rw"]}`, has: `devices = ["/dev/dri", "/dev/ttyUSB0:/dev/modem:rw"]`},
		{input: "pid: host, ipc: host, shm_size: 1g, userns_mode: host}", has: `pid_mode = "host" ipc_mode = "host"`, lacks: "shm_size"},
		{input: `pid: "service:b"}` + fmt.Sprintf(other, ""), differs: `pid_mode = "group"`},
		{input: `ipc: "service:b"}` + fmt.Sprintf(other, ""), differs: "only the node's namespace"},
		{input: "cpus: 8}", has: `cpu_max = "8000m"`, lacks: "cpu ="},
		{input: "cpu_shares: 512}", has: `cpu = "50m"`},
		{input: "}\n  b: {image: postgres}", has: `destination = "/var/lib/postgresql" populate = true`},
		{input: "}\n  b: {image: postgres, tmpfs: /var/lib/postgresql/data}", lacks: "volume"},
		{input: "volumes: [/cache], scale: 2}", has: `subpath = "${BERTH_ALLOC_INDEX}"`},
		{input: "volumes: [\"vol:/v\"]}\nvolumes: {vol: {driver_opts: {type: nfs, o: addr=n, device: \":/x\"}}}", has: `type = "host"`, lacks: "populate"},
		{input: "labels: {com.centurylinklabs.watchtower.enable: true, traefik.enable: true}}"},
		{input: "labels: {com.centurylinklabs.watchtower.monitor-only: true}}", differs: "no replacement"},
		{input: "}\n  b: {image: containrrr/watchtower, volumes: [\"/var/run/docker.sock:/var/run/docker.sock\"]}", lacks: "watchtower"},
		{input: "}\n  b: {image: containrrr/watchtower, environment: {WATCHTOWER_NOTIFICATION_URL: u}}", differs: "notifications"},
		{input: "restart: always, labels: [autoheal=true], healthcheck: {test: ok}}", has: `on = "both"`},
		{input: "labels: [autoheal=false], healthcheck: {test: ok}}", lacks: `on = "both"`},
		{input: "healthcheck: {test: ok}, depends_on: [b]}\n  b: {image: willfarrell/autoheal, environment: {AUTOHEAL_CONTAINER_LABEL: all}}", has: `on = "both"`, lacks: "autoheal"},
		{input: `volumes: ["/var/lib/docker:/d:ro"]}`, differs: "not visible"},
		{input: "environment: {VIRTUAL_HOST: a.example, NETWORK_ACCESS: internal}}", differs: "nginx-proxy"},
		{
			input: `labels: {caddy: a.example, caddy.10_handle.import: auth, caddy.2_handle: /p, caddy.2_handle.reverse_proxy: "{{upstreams http 81}}"}}`,
			has:   "# a.example { # handle /p { # reverse_proxy http://a.p.default.berth:81 # } # handle { # import auth # } # }",
		},
		{input: "labels: {com.centurylinklabs.watchtower.enable: false}}"},
		{input: "labels: [wud.watch=true]}", differs: "reads this label"},
		{input: "command: -H tcp://proxy:2375}", differs: "Docker's API at tcp://proxy:2375"},
		{input: "deploy: {labels: [traefik.http.services.s.loadbalancer.server.port=81]}}", has: "url: http://a.p.default.berth:81", lacks: "attempts = 0"},
		{input: `deploy: {labels: {caddy: a.example, caddy.respond: "{{.ID}}"}}}`, differs: "cannot read labels"},
		{input: "deploy: {update_config: {parallelism: 2, failure_action: rollback}}}", has: `update { max_parallel = "2" min_healthy_time = "5s" auto_revert = true }`, lacks: "attempts = 0"},
		{input: "deploy: {update_config: {order: start-first}}}", differs: "no equivalent"},
		{input: "container_name: cc, deploy: {update_config: {parallelism: 2}}}", has: "attempts = 0", lacks: "update {"},
		{input: "depends_on: {b: {condition: service_completed_successfully}}}" + fmt.Sprintf(other, "deploy: {labels: [a=b]}"), lacks: `mode = "delay"`},
		{input: `stop_signal: "15"}`, has: "SIGTERM"},
	} {
		c.check(t, "name: p\nservices:\n  a: {image: a, "+c.input+"\n")
	}
}

func TestNomadBehaviour(t *testing.T) {
	// An input has the settings of the job, the group, the task and its config, separated by "|".
	const (
		job  = "job \"j\" {\n%s\ngroup \"g\" {\n%s\ntask \"t\" {\ndriver = \"docker\"\n%s\nconfig {\nimage = \"a:1\"\n%s\n}\n}\n}\n}"
		port = "network {\nport \"p\" {\nstatic = 9000\n%s\n}\n}"
	)
	for _, c := range []behaviourCase{
		{input: "|||", has: `restart { attempts = 2 interval = "30m" delay = "15s" max_delay = "15s" } reschedule { delay = "30s" } update { max_parallel = 1 }`},
		{input: "|||", has: "preempt = false", lacks: "pull_policy"},
		{input: `type = "batch"|||`, has: `attempts = 3 interval = "24h"`, lacks: "update"},
		{input: `type = "system"|||`, has: `stagger = "30s"`, lacks: "preempt"},
		{input: "|count = 8||", has: `max_unavailable = "1"`},
		{input: "update { max_parallel = 0 }|||", has: `max_parallel = "100%"`},
		{input: "|" + fmt.Sprintf(port, "") + `||ports = ["p"]`, has: `host_address = "node"`},
		{input: "|" + fmt.Sprintf(port, "") + "||", has: `host_address = "127.0.0.1"`},
		{input: "|" + fmt.Sprintf(port, `host_network = "vpn"`) + `||ports = ["p"]`, has: `variable "host_network_vpn" { default = "127.0.0.1" }`},
		{input: "|network { mode = \"bridge\" }\nservice { port = \"80\" }||", has: `to = 80 host_address = "127.0.0.1"`},
		{input: "|network {\nport \"p\" {}\n}||ports = [\"p\"]", has: `NOMAD_PORT_p = "${BERTH_PORT_P}"`},
		{input: `namespace = "n"||env { A = "v2.my_db.service.dc1.consul:1 n1.node.consul" }|`, has: `"v2.my-db.n.berth:1 n1.node.berth"`},
		{input: `|||args = ["http://my_db.prod.service.nomad:1"]`, has: "http://my-db.prod.berth:1"},
		{input: `|||args = ["http://${attr.unique.network.ip-address}:4646"]`, differs: "Nomad's API"},
		{input: "||template {\ndestination = \"local/c\"\ndata = \"consul_sd_configs: []\"\n}|", differs: "Consul's API"},
		{input: `|||args = ["--listen=:8500", "tensorflow:8500"]`},
		{input: "||service {\nname = \"s\"\ntags = [\"traefik.port=1\", \"traefik.http.routers.r.tls=true\"]\n}|", has: "routes/s.yaml"},
		{input: `|||args = ["db.query.consul"]`, differs: "only in Consul"},
		{input: `||env { A = "https://vault.service.consul" }|`, has: "vault.service.consul", differs: "only in Consul"},
		{input: `||env { a-b = 1 }|`, has: `a_b = "1"`},
		{input: "||service {\ncheck {\ntype = \"script\"\ncommand = \"ok\"\ncheck_restart { limit = 4 }\n}\n}|", has: `failure_threshold = 4 command = ["ok"] task = "t" on = "liveness"`},
		{input: "|||mount {\nsource = \"v\"\ntarget = \"/v\"\n}", has: "populate = true"},
		{input: `|||volumes = ["../alloc/data:/data"]`, has: `subpath = "data"`, differs: "outlives"},
		{input: `|||mounts = [{type = "bind", source = "/proc", target = "/p", options = ["rbind", "ro"]}]`, has: `path = "/p"`, lacks: "writable"},
		{input: `|||mounts = [{type = "bind", source = "/proc", target = "/p", options = ["nosuid"]}]`, differs: "nosuid"},
		{input: "||resources {\nnetwork { mode = \"bridge\" }\n}|", has: `mode = "bridge"`},
		{input: "|" + fmt.Sprintf(port, "") + "||network_mode = \"host\"\nport_map { p = 9000 }", lacks: "to ="},
		{input: "|" + fmt.Sprintf(port, "") + "||network_mode = \"host\"\nport_map { p = 80 }", differs: "host mode"},
		{input: "||resources {\nnetwork {\nport \"p\" {}\n}\n}|", has: `host_address = "node"`},
		{input: `|||network_mode = "host"`, has: `network { mode = "host" }`},
		{input: "|" + fmt.Sprintf(port, "") + `||network_mode = "host"`, has: `network { mode = "host" port`},
		{input: `|||shm_size = "512m"`, has: `shm_size = "512MiB"`},
		{input: "||artifact {\nsource = \"https://a.example/x\"\noptions { filename = \"y\" }\n}|", has: `destination = "y" mode = "file"`},
		{input: "|||tty = true\ninteractive = true", has: "tty = true interactive = true"},
		{input: `|||devices = [{host_path = "/dev/a", container_path = "/dev/b", cgroup_permissions = "r"}]`, has: `devices = ["/dev/a:/dev/b:r"]`},
		{input: `|||pid_mode = "host"`, has: `pid_mode = "host"`},
		{input: `|||volumes = ["local/data:/data"]`, has: `host_path = "data" path = "/data" writable = true create = true`},
		{input: `|ephemeral_disk { sticky = true }||volumes = ["local/data:/data"]`, has: `subpath = "data"`},
		{input: "constraint {\nattribute = \"${attr.kernel.arch}\"\noperator = \"set_contains_any\"\nvalue = \"aarch64, x86_64\"\n}|||", has: "(arm64|amd64)"},
		{input: `meta { run = uuidv4() }|||`, lacks: "run ="},
		{input: "|service {\nname = \"w\"\ncheck {\ntype = \"script\"\ncommand = \"ok\"\n}\ntags = [\"urlprefix-/a strip=/a\"]\n}||", has: `route add w /a http://{{ .address }}:{{ .port }}/ opts "strip=/a"`},
		{input: "|service {\nname = \"w\"\ncheck {\ntype = \"script\"\ncommand = \"ok\"\n}\ntags = [\"urlprefix-:1 proto=tcp\"]\n}||", lacks: "route add"},
		{
			input: "|service {\nname = \"w\"\nconnect {\nsidecar_service {\nproxy {\nupstreams {\ndestination_name = \"a-b\"\nlocal_bind_port = 81\n}\n}\n}\n}\n}|env { A = \"${NOMAD_UPSTREAM_ADDR_a_b}\" }|",
			has:   `A = "127.0.0.1:81"`, differs: "not encrypted",
		},
		{input: `||vault {}|`, differs: "no token"},
		{input: "|||auth { password = \"secret\" }", has: `auth_variable = "j/t-registry"`, lacks: "secret"},
	} {
		parts := strings.Split(c.input, "|")
		c.check(t, fmt.Sprintf(job, parts[0], parts[1], parts[2], parts[3]))
	}
	for image, always := range map[string]bool{"a": true, "a:latest": true, "r:5000/a": true, "a:1": false, "a@sha256:" + strings.Repeat("0", 64): false} {
		c := behaviourCase{input: image, lacks: "pull_policy"}
		if always {
			c.has, c.lacks = `pull_policy = "always"`, ""
		}
		c.check(t, strings.Replace(fmt.Sprintf(job, "", "", "", ""), "a:1", image, 1))
	}
}

func TestStepsAreNoted(t *testing.T) {
	const gpu = "{image: a, deploy: {resources: {reservations: {devices: [{count: 1, capabilities: [gpu]}]}}}}"
	for want, src := range map[string]string{
		"share a GPU":             "services:\n  a: " + gpu + "\n  b: " + gpu,
		"skopeo inspect":          "services:\n  a: {image: a, labels: [com.centurylinklabs.watchtower.enable=true]}",
		"providers.file.filename": "services:\n  a: {image: a, labels: [diun.enable=true]}",
		"missing.env":             "services:\n  a: {image: a, env_file: missing.env}",
		"allow_devices":           "services:\n  a: {image: a, devices: [/dev/fuse]}",
		"systemd-cat":             "services:\n  a: {image: a, logging: {driver: journald}}",
		`on = "both"`:             "services:\n  a: {image: a, labels: [autoheal=true]}",
		"add p.default.berth":     "name: p\nservices:\n  a: {image: a, networks: [n]}\nnetworks: {n: {external: true}}",
		"-var PASSWORD=":          "services:\n  a: {image: a, environment: [PASSWORD]}",
	} {
		r, err := Convert(t.Context(), []byte(src), translate.Options{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(r.Notes, func(n translate.Note) bool { return n.Kind == translate.Step && strings.Contains(n.Text, want) }) {
			t.Errorf("no step contains %q:\n%s", want, formatNotes(r))
		}
	}
}

func TestUnmountedDataDir(t *testing.T) {
	for _, c := range []struct{ image, target, want string }{
		{"mariadb:11", "/docker-entrypoint-initdb.d/init.sql", "/var/lib/mysql"},
		{"docker.io/library/rabbitmq", "/etc/rabbitmq", "/var/lib/rabbitmq"},
		{"postgres:18", "/var/lib/postgresql", ""},
		{"postgres:16", "/var/lib/postgresql/data/pgdata", ""},
		{"influxdb:1.8", "/var/lib/influxdb", ""},
		{"example/postgres", "/etc", ""},
		{"nginx", "/etc", ""},
	} {
		if got := compose.UnmountedDataDir(c.image, []compose.Mount{{Target: c.target}}); got != c.want {
			t.Errorf("%s with %s: got %q, want %q", c.image, c.target, got, c.want)
		}
	}
}

func TestOverrideFiles(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "compose.override.yaml"), []byte("services: {a: {image: adjacent}}"), 0o644); err != nil {
		t.Fatal(err)
	}
	explicit := []jobspec.File{{Name: "1.yaml", Data: []byte("services: {a: {image: first}}")}, {Name: "2.yaml", Data: []byte("services: {a: {image: last}}")}}
	for want, opts := range map[string]translate.Options{
		"adjacent": {Filename: "compose.yaml", Dir: dir},
		"base":     {Filename: "compose.yaml", Dir: dir, Overrides: []jobspec.File{{Name: os.DevNull}}},
		"last":     {Filename: "compose.yaml", Dir: dir, Overrides: explicit},
	} {
		r, err := Convert(t.Context(), []byte("services: {a: {image: base}}"), opts)
		if err != nil {
			t.Fatal(err)
		}
		if got := r.Job.GetGroups()[0].GetTasks()[0].GetConfig().GetFields()["image"].GetStringValue(); got != want {
			t.Errorf("got the image %q, want %q", got, want)
		}
	}
}

func TestBuildStepNamesTheFile(t *testing.T) {
	for name, want := range map[string]string{"compose.yaml": "docker compose build a", "prod.yaml": "docker compose -f prod.yaml build a"} {
		r, err := Convert(t.Context(), []byte("services: {a: {build: .}}"), translate.Options{Filename: name, Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		if notes := formatNotes(r); !strings.Contains(notes, want) {
			t.Errorf("no note contains %q:\n%s", want, notes)
		}
	}
}
