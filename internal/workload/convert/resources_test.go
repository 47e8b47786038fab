package convert

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/template"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v4"

	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

// applied converts src, and returns what applyCommand extracts for a tag, without its layout.
func applied(t *testing.T, src, tag string) string {
	t.Helper()
	r, err := Convert(t.Context(), []byte(src), translate.Options{Dir: t.TempDir()})
	if err != nil || r.Invalid != nil {
		t.Fatalf("%s: %v, %v", src, err, r)
	}
	var text string
	for _, m := range regexp.MustCompile(`(?m)^#`+tag+`\| (.*\n)`).FindAllStringSubmatch(string(r.Spec), -1) {
		text += m[1]
	}
	if text == "" {
		return ""
	}
	if err := translate.CheckResources([]byte(text)); err != nil {
		t.Errorf("%v in:\n%s", err, text)
	}
	if !strings.Contains(formatNotes(r), translate.ApplyCommand(tag)) {
		t.Errorf("no note applies:\n%s", text)
	}
	for _, m := range regexp.MustCompile(`service += ("[^"]+")`).FindAllStringSubmatch(text, -1) {
		if !regexp.MustCompile(`service ` + m[1] + ` \{\n( *#.*\n)* *port `).Match(r.Spec) {
			t.Errorf("the job has no service %s with a port:\n%s", m[1], r.Spec)
		}
	}
	return strings.Join(strings.Fields(text), " ")
}

const tcpCheck = "check { type = \"tcp\" }\n"

func taggedJob(tags ...string) string {
	list := &translate.Block{}
	list.SetList("tags", tags)
	return dockerJob("network {\nport \"p\" { to = 80 }\n}\nservice {\nname = \"w\"\nport = \"p\"\n"+tcpCheck+string(list.Format())+"}", "", "redis:7", `ports = ["p"]`)
}

func project(settings string) string {
	return "name: p\nservices:\n  a: {image: redis, " + settings + "}\n"
}

const (
	routerLabel     = "traefik.http.routers.r."
	middlewareLabel = "traefik.http.middlewares.m."
	hostRule        = routerLabel + "rule=Host(`a.example`)"
)

func TestLoadBalancers(t *testing.T) {
	for src, want := range map[string]string{
		taggedJob(hostRule): `load_balancer "j" { listener "http" { port = 80 route { host = "a.example" service = "w"`,
		taggedJob(hostRule, routerLabel+"tls.certResolver=le"):                                                                          `port = 443 tls { acme = true } route { host = "a.example"`,
		taggedJob(hostRule, routerLabel+"entrypoints=websecure"):                                                                        `port = 443 tls {}`,
		taggedJob(hostRule, "traefik.http.routers.s.rule=Host(`a.example`) && PathPrefix(`/b`)"):                                        `port = 80 route { host = "a.example" path = "/b"`,
		taggedJob(routerLabel + "rule=(Host(`a.example`) || Host(`B.example`)) && PathPrefix(`/b`)"):                                    `host = "b.example" path = "/b"`,
		taggedJob(hostRule, routerLabel+"middlewares=m@nomad", middlewareLabel+"redirectscheme.scheme=https"):                           `redirect { scheme = "https" status = 307 }`,
		taggedJob(routerLabel+"rule=PathPrefix(`/b`)", routerLabel+"middlewares=m", middlewareLabel+"stripprefix.prefixes=/b"):          `rewrite { path = "/" request_headers = { "x-forwarded-prefix" = "/b" }`,
		taggedJob("traefik.frontend.rule=Host:a.example;PathPrefixStrip:/b"):                                                            `host = "a.example" path = "/b"`,
		taggedJob("urlprefix-/", "urlprefix-a.example/b strip=/b"):                                                                      `port = 9999 route { host = "a.example" path = "/b" service = "w" timeout = "24h" rewrite { path = "/" } } route { service = "w"`,
		taggedJob("urlprefix-:3306 proto=tcp"):                                                                                          `port = 3306 protocol = "tcp" route { service = "w" }`,
		project(`ports: ["81:81"], labels: ["` + hostRule + `"]`):                                                                       `service = "p-a-81"`,
		project(`environment: {VIRTUAL_HOST: "a.example,b.example", VIRTUAL_PORT: 81}`):                                                 `host = "b.example" service = "p-a-81"`,
		project(`environment: {VIRTUAL_HOST: a.example, LETSENCRYPT_HOST: a.example}`):                                                  `status = 301 } } } listener "https" { port = 443 tls { acme = true }`,
		project(`labels: {caddy: a.example, caddy.reverse_proxy: "{{upstreams 81}}"}`):                                                  `acme = true } route { host = "a.example" service = "p-a-81"`,
		project("environment: {VIRTUAL_HOST: a.example}") + "  b: {image: nginxproxy/nginx-proxy, volumes: [\"./c:/etc/nginx/certs\"]}": `host = "a.example"`,
	} {
		if got := applied(t, src, translate.BalancerTag); !strings.Contains(got, want) {
			t.Errorf("%s\nwant %s\ngot  %s", src, want, got)
		}
	}
}

func TestRestrictedRoutesAreNotOpened(t *testing.T) {
	const admin = "traefik.http.routers.admin."
	for _, src := range []string{
		taggedJob(hostRule, routerLabel+"middlewares=m", middlewareLabel+"basicauth.users=a:b"),
		taggedJob(hostRule, routerLabel+"middlewares=elsewhere"),
		taggedJob(hostRule, routerLabel+"middlewares=m@file", middlewareLabel+"redirectscheme.scheme=https"),
		taggedJob(hostRule, admin+"rule=Host(`a.example`) && PathPrefix(`/admin`)", admin+"middlewares=auth@file"),
		taggedJob(hostRule, routerLabel+"entrypoints=vpn"),
		taggedJob(hostRule, routerLabel+"tls.options=mutual"),
		taggedJob(hostRule, routerLabel+"service=api@internal"),
		taggedJob(hostRule + " && ClientIP(`10.0.0.0/8`)"),
		taggedJob(hostRule + " && !PathPrefix(`/admin`)"),
		taggedJob(hostRule + " && Path(`/only`)"),
		taggedJob(hostRule + " && PathPrefix(``)"),
		taggedJob(routerLabel + "rule=Host(`a b`)"),
		taggedJob("traefik.frontend.rule=Host:a.example", "traefik.frontend.auth.basic=a:b"),
		taggedJob("urlprefix-/", "urlprefix-/admin auth=basic"),
		taggedJob("urlprefix-:22 proto=tcp allow=ip:10.0.0.0/8"),
		project("environment: {VIRTUAL_HOST: a.example, NETWORK_ACCESS: internal}"),
		project("environment: {VIRTUAL_HOST: a.example}") + `  b: {image: jwilder/nginx-proxy, volumes: ["./h:/etc/nginx/htpasswd"]}`,
		project(`labels: {caddy: a.example, caddy.import: auth, caddy.reverse_proxy: "{{upstreams}}"}`),
	} {
		if got := applied(t, src, translate.BalancerTag); got != "" {
			t.Errorf("%s\ngot %s", src, got)
		}
	}
}

func FuzzParseRule(f *testing.F) {
	f.Add("(Host(`a`, `b`) || Header(`c`, `d`)) && PathPrefix(`/e`)")
	f.Fuzz(func(t *testing.T, rule string) {
		for _, r := range translate.ParseRule(rule) {
			if r.Host == "" && r.Path == "" && r.Headers == nil {
				t.Errorf("%q matches every request", rule)
			}
		}
	})
}

func pluginJob(kind, image, config string) string {
	job := dockerJob("", fmt.Sprintf("csi_plugin {\nid = \"nas\"\ntype = %q\nmount_dir = \"/csi\"\n}", kind), image, config)
	return strings.Replace(job, "{", "{\ntype = \"system\"", 1)
}

const connectGroups = `job "j" {
group "api" {
  network { mode = "bridge" }
  service {
    name = "api"
    port = "9001"
    connect {
      sidecar_service {}
    }
  }
  task "t" {
    driver = "docker"
    config { image = "redis:7" }
  }
}
group "web" {
  network { mode = "bridge" }
  service {
    name = "web"
    port = "9002"
    connect {
      sidecar_service {
        proxy {
          upstreams {
            destination_name = "api"
            local_bind_port  = 8080
          }
        }
      }
    }
  }
  task "t" {
    driver = "docker"
    config { image = "redis:7" }
  }
}
}`

func TestResources(t *testing.T) {
	remote := func(options string) string {
		return project(`volumes: ["vol:/v"]`) + "volumes: {vol: {driver_opts: {" + options + "}}}"
	}
	for _, c := range []struct{ src, tag, want string }{
		{pluginJob("node", "rocketduck/csi-plugin-nfs:1", `args = ["--nfs-server=nas:/x"]`), translate.PoolTag, `storage_pool "nas" { filesystem { type = "nfs" source = "nas:/x"`},
		{pluginJob("controller", "sig-storage/nfsplugin:1", ""), translate.PoolTag, `"SERVER:/EXPORT"`},
		{pluginJob("node", "sig-storage/smbplugin:1", ""), translate.PoolTag, `type = "cifs"`},
		{pluginJob("node", "cephcsi/cephcsi:1", `args = ["--type=rbd"]`), translate.PoolTag, `credentials = "default/nas" rbd {`},
		{pluginJob("node", "cephcsi/cephcsi:1", `args = ["--type=cephfs"]`), translate.PoolTag, `type = "cephfs"`},
		{pluginJob("node", "amazon/aws-ebs-csi-driver:1", ""), translate.PoolTag, `csi { plugin = "default/j" }`},
		{remote(`type: nfs, o: "addr=nas,nfsvers=3", device: ":/x"`), translate.PoolTag, `source = "nas:/x" options = ["vers=3"]`},
		{remote(`type: cifs, o: "password=x", device: //nas/x`), translate.PoolTag, `source = "//nas/x"`},
		{dockerJob("", "", "redis:7", "mount {\nsource = \"v\"\ntarget = \"/v\"\nvolume_options {\ndriver_config {\noptions {\ntype = \"nfs\"\no = \"addr=nas\"\ndevice = \":/x\"\n}\n}\n}\n}"), translate.PoolTag, `source = "nas:/x"`},
		{connectGroups, translate.MeshTag, `security_group "api" { ingress { ports = ["9001/tcp"] from = ["service:web"] } }`},
		{dockerJob("", "", "traefik:v3", `args = ["--providers.nomad", "--certificatesresolvers.le.acme.email=a@a.example"]`), translate.IssuerTag, `email = "a@a.example"`},
		{"services: {a: {image: nginxproxy/acme-companion, environment: {DEFAULT_EMAIL: a@a.example}}}", translate.IssuerTag, `email = "a@a.example"`},
	} {
		if got := applied(t, c.src, c.tag); !strings.Contains(got, c.want) {
			t.Errorf("%s\nwant %s\ngot  %s", c.src, c.want, got)
		}
	}
}

func TestIsolationStepGivesAValidJob(t *testing.T) {
	r, err := Convert(t.Context(), []byte(connectGroups), translate.Options{})
	if err != nil {
		t.Fatal(err)
	}
	attach := regexp.MustCompile(`attach "mesh" \{[^}]*\}`).FindString(formatNotes(r))
	spec := regexp.MustCompile(`(?m)^ *(static|host_address|address_mode) +=.*$`).ReplaceAllString(strings.ReplaceAll(string(r.Spec), `mode = "bridge"`, attach), "")
	job, err := jobspec.Parse([]byte(spec), jobspec.Options{Format: jobspec.HCL})
	if err != nil || attach == "" || len(job.GetGroups()) != 2 {
		t.Errorf("%v in:\n%s", err, spec)
	}
}

func prometheusJob(discovery string) string {
	return dockerJob("", "template {\ndestination = \"local/p.yml\"\ndata = <<EOT\nscrape_configs:\n- job_name: a\n  "+discovery+"\n  metrics_path: /m\nEOT\n}", "prom/prometheus:v3", "")
}

const consulDiscovery = "consul_sd_configs:\n  - server: '{{ env \"attr.unique.network.ip-address\" }}:8500'\n"

func TestReplacedIntegrations(t *testing.T) {
	const socket = `volumes: ["/var/run/docker.sock:/tmp/docker.sock"]`
	scaling := func(settings, source, query, strategy string) string {
		return dockerJob(fmt.Sprintf("scaling {\nmin = 1\nmax = 9\n%s\npolicy {\ncooldown = \"1m\"\ncheck \"c\" {\nsource = %q\nquery = %q\nstrategy %q { target = 70 }\n}\n}\n}", settings, source, query, strategy), "", "redis:7", "")
	}
	traefik := func(config string) string {
		return dockerJob("", "template {\ndestination = \"local/t.toml\"\ndata = <<EOT\n"+config+"\nEOT\n}", "traefik:v2.11", "")
	}
	for _, c := range []behaviourCase{
		{input: dockerJob("", "", "traefik:v3", `args = ["--entrypoints.web.address=:80", "--providers.consulcatalog.endpoint.address=consul.service.consul:8500"]`), has: `["--entrypoints.web.address=:80", "--providers.file.directory=/local/routes"]`},
		{input: traefik("[providers.consulCatalog.endpoint]\naddress = \"127.0.0.1:8500\""), has: "routes/empty.yaml"},
		{input: traefik("[providers.nomad]\nurl = \"http://127.0.0.1:4646\""), differs: "Nomad's API"},
		{input: traefik("[providers.consulCatalog]\n[providers.consul]"), differs: "Consul's API"},
		{input: dockerJob("", "", "fabiolb/fabio", `args = ["-registry.consul.addr=127.0.0.1:8500"]`)},
		{input: dockerJob("", "", "fabiolb/fabio", `args = ["-proxy.auth=name=a"]`), differs: "no authentication"},
		{input: "services: {a: {image: traefik, command: [--providers.docker], " + socket + "}}", has: "--providers.file.directory", lacks: "docker.sock"},
		{input: "services: {a: {image: \"traefik:1.7\", " + socket + "}}", differs: "not visible"},
		{input: "services: {a: {image: nginxproxy/nginx-proxy, " + socket + "}}", lacks: "docker.sock"},
		{input: "services: {a: {image: lucaslorentz/caddy-docker-proxy, " + socket + "}}", lacks: "docker.sock"},
		{input: "services: {a: {image: grafana/promtail, " + socket + "}}", has: "/var/lib/berth/allocs/*/logs/", differs: "not its job"},
		{input: pluginJob("monolith", "amazon/aws-ebs-csi-driver:1", ""), has: `host_path = "/run/berth/csi/default/j" path = "/csi"`},
		{input: pluginJob("monolith", "team/unknown:1", ""), has: "CSI_ENDPOINT", differs: "block volumes"},
		{input: scaling("", "nomad-apm", "avg_cpu-allocated", "target-value"), has: `stabilization = "1m" target "cpu" { percent = 70 }`},
		{input: scaling("", "prometheus", "scalar(avg(sessions))", "target-value"), has: `query = "sum(sessions)" per_instance = 70`},
		{input: scaling("", "prometheus", `sum(a)/scalar(nomad_nomad_job_summary_running{job="j"})`, "target-value"), has: `query = "sum(a)"`},
		{input: scaling("", "prometheus", "avg(a) / avg(b)", "target-value"), lacks: "target", differs: "total load"},
		{input: scaling("", "prometheus", "avg(nomad_client_allocs_cpu_total_percent)", "target-value"), lacks: "target", differs: "total load"},
		{input: scaling("", "nomad-apm", "avg_cpu-allocated", "threshold"), lacks: "target", differs: "target-value"},
		{input: scaling("enabled = false", "nomad-apm", "avg_cpu-allocated", "target-value"), lacks: "target"},
		{input: prometheusJob(consulDiscovery + "    services: [a]"), has: "file_sd_configs: [{files: [/local/targets/1.yaml]}] metrics_path", lacks: "8500"},
		{input: prometheusJob(consulDiscovery + "    services: [nomad]"), differs: "other names"},
		{input: prometheusJob(consulDiscovery + "    filter: a"), lacks: "file_sd", differs: "Consul's API"},
	} {
		c.check(t, c.input)
	}
}

func TestTargetsAreValidYAML(t *testing.T) {
	r, err := Convert(t.Context(), []byte(prometheusJob(consulDiscovery+"    services: [a, b]")), translate.Options{})
	if err != nil || r.Invalid != nil {
		t.Fatal(err, r)
	}
	templates := r.Job.GetGroups()[0].GetTasks()[0].GetTemplates()
	parsed, err := template.New("").Funcs(template.FuncMap{
		"split":   func(separator, text string) []string { return strings.Split(text, separator) },
		"join":    func(separator string, list []string) string { return strings.Join(list, separator) },
		"replace": func(old, replacement, text string) string { return strings.ReplaceAll(text, old, replacement) },
		"toJSON":  func(text string) string { return fmt.Sprintf("%q", text) },
		"tryService": func(name string) []map[string]any {
			instance := map[string]any{"address": "192.0.2.1", "port": 81, "alloc": "x", "node": "n1", "tags": []string{"t", `"u`}, "meta": map[string]string{"a-b": "c: d"}}
			return slices.Repeat([]map[string]any{instance}, strings.Count(name, "a"))
		},
	}).Parse(templates[len(templates)-1].GetData())
	var text strings.Builder
	if err == nil {
		err = parsed.Execute(&text, nil)
	}
	var groups []struct {
		Targets []string
		Labels  map[string]string
	}
	if err != nil || yaml.Unmarshal([]byte(text.String()), &groups) != nil || len(groups) != 1 {
		t.Fatalf("%v in:\n%s", err, &text)
	}
	labels := groups[0].Labels
	got := append(groups[0].Targets, labels["__meta_consul_service"], labels["__meta_consul_tags"], labels["__meta_consul_service_metadata_a_b"])
	if diff := cmp.Diff([]string{"192.0.2.1:81", "a", `,t,"u,`, "c: d"}, got); diff != "" {
		t.Error(diff)
	}
}
