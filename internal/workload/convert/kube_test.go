package convert

import (
	"encoding/base64"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/template"

	"go.yaml.in/yaml/v4"
	"pgregory.net/rapid"

	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/internal/workload/convert/kube"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// manifest returns an object in YAML's flow style.
func manifest(kind, name, fields string) string {
	return fmt.Sprintf("---\napiVersion: v1\nkind: %s\nmetadata: {name: %s}\n%s\n", kind, name, fields)
}

// deployment returns a Deployment whose pods have the label app=NAME.
func deployment(name, container, pod string) string {
	return manifest("Deployment", name, fmt.Sprintf("spec: {template: {metadata: {labels: {app: %s}}, spec: {containers: [{name: c, image: 'i:1', %s}], %s}}}", name, container, pod))
}

func TestKubernetesJoinsExistingNetwork(t *testing.T) {
	src := deployment("web", "", "") + manifest("Service", "web", "spec: {selector: {app: web}, ports: [{port: 80}]}") +
		manifest("NetworkPolicy", "p", "spec: {podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}")
	opts := translate.Options{Network: "lan"}
	r, err := Convert(t.Context(), []byte(src), opts)
	if err != nil || r.Invalid != nil {
		t.Fatal(err, r)
	}
	joins := regexp.MustCompile(`(?s)attach "lan".*network += "lan".*"network:lan"`)
	if !joins.Match(r.Spec) || regexp.MustCompile(`network "|gateway|kubernetes"`).Match(r.Spec) {
		t.Errorf("the spec does not use only the existing network:\n%s", r.Spec)
	}
	if _, err := Convert(t.Context(), []byte("services: {web: {image: i}}"), opts); err == nil || !strings.Contains(err.Error(), "-network") {
		t.Errorf("a Compose file with a network: %v", err)
	}
}

func TestKubernetesBehaviour(t *testing.T) {
	web := deployment("web", "", "")
	service := manifest("Service", "web", "spec: {selector: {app: web}, ports: [{port: 80}]}")
	policy := func(spec string) string {
		return web + manifest("NetworkPolicy", "p", "spec: {podSelector: {}, "+spec+"}")
	}
	ingress := func(annotation, pathType string) string {
		return web + service + "---\napiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: i, annotations: {" + annotation + "}}\n" +
			"spec: {rules: [{http: {paths: [{path: /a, pathType: " + pathType + ", backend: {service: {name: web, port: {number: 80}}}}]}}]}\n"
	}
	pod := manifest("Pod", "web-h-x, labels: {pod-template-hash: h}, ownerReferences: [{kind: ReplicaSet, name: web-h}]", "spec: {containers: [{name: c, image: 'i:1'}]}")
	replicaSet := manifest("ReplicaSet", "web-h, ownerReferences: [{kind: Deployment, name: web}]", "")
	const declared = `(?m)^load_balancer`
	for name, tc := range map[string]struct{ src, want, refuse string }{
		"an open Ingress is declared":    {ingress("", "Prefix"), declared, `#lb\|`},
		"one with authentication is not": {ingress("nginx.ingress.kubernetes.io/auth-url: x", "Prefix"), `#lb\| load_balancer`, declared},
		"nor a Service with source ranges": {
			web + manifest("Service", "web", "spec: {type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8], selector: {app: web}, ports: [{port: 80}]}"), `#lb\|`, declared,
		},
		"a port may have TCP and UDP": {
			web + manifest("Service", "web", "spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 53}, {port: 53, protocol: UDP}]}"), `(?s)protocol = "tcp".*protocol = "udp"`, `#lb\|`,
		},
		"an exact path stays exact": {ingress("", "Exact"), `path += "/a"\s+path_type = "exact"`, `#lb\|`},
		"a regular expression is kept": {
			strings.Replace(ingress("nginx.ingress.kubernetes.io/use-regex: 'true'", "ImplementationSpecific"), "/a,", "/a+,", 1), `"\(\?i:/a\+\)\.\*"\s+path_type = "regex"`, "use-regex",
		},
		"an export runs each workload once":   {pod + replicaSet + web, `job "web"`, `job "web-h`},
		"also without its ReplicaSets":        {pod + web, `job "web"`, `job "web-h`},
		"a pod without its owner is kept":     {pod, `job "web-h-x"`, "NONE"},
		"a policy without rules refuses all":  {policy(""), `security_group "web"`, `ingress \{`},
		"an empty rule allows all":            {policy("ingress: [{}]"), `ingress \{\}`, "egress"},
		"an unknown peer allows nothing":      {policy("ingress: [{from: [{podSelector: {matchLabels: {app: x}}}]}]"), "selects no workload", `ingress \{`},
		"an unknown port allows nothing":      {policy("ingress: [{ports: [{port: x}]}]"), `security_group "web"`, `ingress \{`},
		"an egress policy leaves ingress":     {policy("policyTypes: [Egress]"), `(?s)ingress \{\}.*192\.0\.2\.0/32`, "NONE"},
		"several ports keep their numbers":    {web + manifest("Service", "web", "spec: {selector: {app: web}, ports: [{port: 1}, {port: 2, protocol: UDP}]}"), `"1/tcp", "2/udp"`, `port "`},
		"a ConfigMap may contain a job block": {web + manifest("ConfigMap", "c", "data:\n  a: |\n    job \"x\" {\n    }"), `var "configmap/c"`, "NONE"},
		"JSON has its own escapes":            {`{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"a": "\ud83d\ude00\/"}}`, `"😀/"`, "NONE"},
		"an integer may have an exponent":     {deployment("web", "", "securityContext: {runAsUser: 1e+06}"), `"1000000"`, "NONE"},
		"the later of two keys wins":          {deployment("web", "image: 'other:2'", ""), "other:2", "i:1"},
		"a job and a Deployment share a name": {web + strings.Replace(web, "Deployment", "Job", 1), `job "web-2"`, "NONE"},
		"a pull secret becomes a login": {
			deployment("web", "", "imagePullSecrets: [{name: s}]") +
				manifest("Secret", "s", `stringData: {.dockerconfigjson: '{"auths": {"https://index.docker.io/v1/": {"auth": "dTpw"}}}'}`),
			`(?s)auth_variable = "registry/s/docker.io".*username = "u"\s+password = "p"`, "NONE",
		},
	} {
		r, err := Convert(t.Context(), []byte(tc.src), translate.Options{})
		if err != nil || r.Invalid != nil {
			t.Fatalf("%s: %v, %+v", name, err, r)
		}
		if !regexp.MustCompile(tc.want).Match(r.Spec) || regexp.MustCompile(tc.refuse).Match(r.Spec) {
			t.Errorf("%s: want %s and no %s in:\n%s", name, tc.want, tc.refuse, r.Spec)
		}
	}
}

func TestRejectedManifests(t *testing.T) {
	doubling := "{name: V0, value: xxxxxxxx}"
	for i := range 40 {
		doubling += fmt.Sprintf(", {name: V%d, value: '$(V%d)$(V%[2]d)'}", i+1, i)
	}
	for src, want := range map[string]string{
		deployment("a", "resources: {limits: {memory: 1GB}}", ""):                                             `line 5: Deployment/a.spec.template.spec.containers[c].resources.limits.memory: "1GB" is not a quantity`,
		deployment("a", "ports: [{containerPort: http}]", ""):                                                 "not a non-negative integer",
		deployment("a", "volumeMounts: [{name: v, mountPath: /v}]", ""):                                       `no volume "v"`,
		deployment("a", "env: ["+doubling+"]", ""):                                                            "more than 4 MiB",
		deployment("a", "", "") + manifest("NetworkPolicy", "p", "spec: {ingress: [{form: [{}]}]}"):           "only the lists from and ports",
		deployment("a", "", "") + manifest("NetworkPolicy", "p", "spec: {podSelector: {app: b}}"):             "only the object matchLabels",
		deployment("a", "", "") + "---\nname: b\n":                                                            "line 7: the document has no apiVersion",
		manifest("Deployment", "a", "spec: {replicas: 2}"):                                                    "no containers",
		manifest("Secret", "a", "data: {a: plain text}"):                                                      "use stringData",
		manifest("Secret", "é", ""):                                                                           "a name has only letters",
		manifest("Role", "a", ""):                                                                             "no object can be converted",
		manifest("Kustomization", "a", ""):                                                                    "kubectl kustomize",
		"apiVersion: v1\nkind: Pod\nmetadata:\n  name: {{ .Release.Name }}\n":                                 "helm template",
		"apiVersion: v1\nkind: Pod\n{{- include \"x\" . }}\n":                                                 "helm template",
		"apiVersion: v1\nkind: Pod\nspec: &a [*a]\n":                                                          "nest deeper",
		strings.Repeat(manifest("Role", "a", ""), 2) + lines(kube.MaxObjects, manifest("Role", "r%[1]s", "")): "more than 1024 objects",
	} {
		if _, err := Convert(t.Context(), []byte(src), translate.Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.200q: got %v, want %q", src, err, want)
		}
	}
}

func TestNotesNameTheirFile(t *testing.T) {
	more := jobspec.File{Name: "b.yaml", Data: []byte(manifest("Service", "web", "spec: {selector: {app: web}, surprise: 1}"))}
	r, err := Convert(t.Context(), []byte(deployment("web", "", "")), translate.Options{Overrides: []jobspec.File{more}})
	if err != nil {
		t.Fatal(err)
	}
	if n := r.Notes[len(r.Notes)-1]; n.File != "b.yaml" || n.Line != 5 || n.Path != "Service/web.spec.surprise" {
		t.Errorf("got %+v", n)
	}
}

// An unknown field in any object must be reported, unless an enclosing field is.
func TestNoFieldIsDroppedSilently(t *testing.T) {
	docs := strings.Split(string(archives(t)["testdata/kubernetes.txtar"].Files[0].Data), "---\n")
	for i, text := range docs {
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
			t.Fatal(err)
		}
		var visit func(n *yaml.Node, path string)
		visit = func(n *yaml.Node, path string) {
			for k, child := range n.Content {
				if n.Kind == yaml.MappingNode && k%2 == 1 {
					visit(child, path+"."+n.Content[k-1].Value)
				} else {
					visit(child, path)
				}
			}
			// These hold labels, repeat the template, or are reported as a whole.
			if n.Kind != yaml.MappingNode || regexp.MustCompile(`\.(labels|selector|matchLabels|startupProbe|preStop|postStart|external|namespaceSelector)\b`).MatchString(path) ||
				regexp.MustCompile(`ServiceAccount|pre-delete|serving\.example`).MatchString(text) || path == "" && strings.Contains(text, "kind: List") {
				return
			}
			n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: "surprise"}, &yaml.Node{Kind: yaml.ScalarNode, Value: "AAAA"})
			changed, _ := yaml.Marshal(&doc)
			n.Content = n.Content[:len(n.Content)-2]
			src := strings.Join(slices.Concat(docs[:i], []string{string(changed)}, docs[i+1:]), "---\n")
			c := &translate.Converter{File: &translate.Block{}, Noted: map[string]bool{}}
			if err := kube.Convert(t.Context(), c, []byte(src)); err == nil && !strings.Contains(string(c.File.Format()), "surprise") && !omitted[path] {
				t.Errorf("a field in %s of document %d was dropped silently", path, i)
			}
		}
		visit(&doc, "")
	}
}

// omitted holds the paths of lists in the test's manifest of which one element is reported as a whole.
var omitted = map[string]bool{".spec.metrics": true, ".spec.ingress.from": true}

// A Secret's bytes must reach a file unchanged, whatever their size.
func TestSecretsSurvive(t *testing.T) {
	pieces := []string{"$", "{", "}", "%", "\n", "\r", `"`, `\`, "EOT", "${node.name}", "{{", "é", "e\u0301", "\xff", "\x00", "\ufdd0a\ufdd1", strings.Repeat("é", 15_000)}
	rapid.Check(t, func(t *rapid.T) {
		want := strings.Join(rapid.SliceOfN(rapid.SampledFrom(pieces), 0, 8).Draw(t, "pieces"), "")
		src := manifest("Secret", "s", "data: {k: '"+base64.StdEncoding.EncodeToString([]byte(want))+"'}") +
			deployment("a", "volumeMounts: [{name: v, mountPath: /v}]", "volumes: [{name: v, secret: {secretName: s}}]")
		r, err := Convert(t.Context(), []byte(src), translate.Options{})
		if err != nil || r.Invalid != nil {
			t.Fatal(err, r.Invalid)
		}
		docs, _ := jobspec.ParseDocuments([]jobspec.File{{Name: "a.hcl", Data: r.Spec}}, jobspec.Options{}, translate.DocumentKinds())
		var got strings.Builder
		err = template.Must(template.New("").Funcs(template.FuncMap{
			"var": func(name string) map[string]string {
				v := docs[slices.IndexFunc(docs, func(d *jobspec.Document) bool { return d.Name == name })].Spec.(*berthv1.VariableManifest)
				if len(v.GetItems()["k"]) > kube.VariableBytes {
					t.Fatalf("%s is too large", name)
				}
				return v.GetItems()
			},
			"base64Decode": func(text string) (string, error) {
				data, err := base64.StdEncoding.DecodeString(text)
				return string(data), err
			},
		}).Parse(r.Jobs[0].GetGroups()[0].GetTasks()[0].GetTemplates()[0].GetData())).Execute(&got, nil)
		if err != nil || got.String() != want {
			t.Fatalf("got %.80q, %v; want %.80q", got.String(), err, want)
		}
	})
}

func TestSubtractPrefix(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func() netip.Prefix {
			return netip.MustParsePrefix("10.0.0." + strconv.Itoa(rapid.IntRange(0, 255).Draw(t, "host")) + "/" + strconv.Itoa(rapid.IntRange(24, 32).Draw(t, "bits"))).Masked()
		}
		all, hole := draw(), draw()
		rest := kube.SubtractPrefix([]netip.Prefix{all}, hole)
		for host := range 256 {
			a := netip.AddrFrom4([4]byte{10, 0, 0, byte(host)})
			if slices.ContainsFunc(rest, func(p netip.Prefix) bool { return p.Contains(a) }) != (all.Contains(a) && !hole.Contains(a)) {
				t.Fatalf("%s without %s is not %s", all, hole, rest)
			}
		}
	})
}

func FuzzKubernetes(f *testing.F) {
	for doc := range strings.SplitSeq(string(archives(f)["testdata/kubernetes.txtar"].Files[0].Data), "---\n") {
		f.Add([]byte(doc))
	}
	base := deployment("web", "ports: [{name: http, containerPort: 8080}]", "") + deployment("db", "", "") +
		manifest("Service", "web", "spec: {selector: {app: web}, ports: [{port: 80}]}") + "---\n"
	f.Fuzz(func(t *testing.T, doc []byte) {
		if src := append([]byte(base), doc...); format.Detect("", src) == format.Kubernetes {
			checkConversion(t, src, "")
		}
	})
}
