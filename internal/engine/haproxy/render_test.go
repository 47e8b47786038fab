package haproxy

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"pgregory.net/rapid"

	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fullInput sets every string field that the renderer reads.
func fullInput() *Input {
	spec := &berthv1.LoadBalancer{AccessLog: true, Listeners: []*berthv1.Listener{
		{Name: "web", Port: 8080, MaxClientConnections: 5, TrustedProxies: []string{"10.0.0.0/8"}, Routes: []*berthv1.Route{
			{Host: "a.test", Path: "/old", Redirect: &berthv1.RouteRedirect{Scheme: "https", Host: "b.test", Path: "/new", Port: 8443}},
			{
				Host: "*.test", Path: "/api", Headers: map[string]string{"x-beta": "1"}, Balance: "hash", Hash: "header:x-user", StickyCookie: "lb",
				Backends:  []*berthv1.RouteBackend{{Service: "web", Tag: "blue"}, {Addresses: []string{"192.0.2.1:80"}}},
				RateLimit: 5, MaxInstanceRequests: 5, BackendProtocol: "http2", ProxyProtocol: "v2", ArchWeights: map[string]uint32{"amd64": 1},
				Check: &berthv1.AddressCheck{Path: "/health", Host: "e.test", Port: 81}, EjectAfter: 3,
				Rewrite: &berthv1.RouteRewrite{
					Path: "/v2", Host: "inner", RequestHeaders: map[string]string{"x-in": "1"}, ResponseHeaders: map[string]string{"x-out": "1"},
				},
			},
			{Path: "/[a-z]+", PathType: "regex", Service: "web", BackendTls: &berthv1.BackendTLS{ServerName: "f.test"}},
		}},
		{Name: "acme", Port: 443, Tls: &berthv1.ListenerTLS{Acme: true}, Routes: []*berthv1.Route{{Host: "d.test", Service: "web"}}},
		{Name: "pass", Port: 8443, Protocol: "tls", Routes: []*berthv1.Route{{Host: "c.test", Service: "web"}}},
	}}
	jobspec.ApplyDefaults(spec)
	return &Input{
		Spec: spec, Status: &berthv1.LoadBalancerStatus{AcmeThumbprint: "thumb"},
		Binds: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:8080"), netip.MustParseAddrPort("[::1]:8443")},
		Instances: map[string][]*berthv1.ServiceInstance{"web": {
			{AllocId: "0123abcd-0", Service: "web", Address: "192.0.2.2", Port: 80, Ready: true, Tags: []string{"blue"}, Arch: "amd64"},
		}},
	}
}

// setters returns a function for each string in a message, including the keys of maps, that changes it.
func setters(m protoreflect.Message) (all []func(change func(string) string)) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if !m.Has(f) {
			continue
		}
		switch v, text := m.Get(f), f.Kind() == protoreflect.StringKind; {
		case f.IsMap():
			v.Map().Range(func(key protoreflect.MapKey, value protoreflect.Value) bool {
				all = append(all, func(change func(string) string) {
					v.Map().Clear(key)
					v.Map().Set(protoreflect.ValueOfString(change(key.String())).MapKey(), value)
				})
				if f.MapValue().Kind() == protoreflect.StringKind {
					all = append(all, func(change func(string) string) { v.Map().Set(key, protoreflect.ValueOfString(change(value.String()))) })
				}
				return true
			})
		case f.IsList():
			for n := range v.List().Len() {
				if text {
					all = append(all, func(change func(string) string) {
						v.List().Set(n, protoreflect.ValueOfString(change(v.List().Get(n).String())))
					})
				} else if f.Message() != nil {
					all = append(all, setters(v.List().Get(n).Message())...)
				}
			}
		case text:
			all = append(all, func(change func(string) string) { m.Set(f, protoreflect.ValueOfString(change(v.String()))) })
		case f.Message() != nil:
			all = append(all, setters(v.Message())...)
		}
	}
	return all
}

func (in *Input) setters() []func(func(string) string) {
	return slices.Concat(setters(in.Spec.ProtoReflect()), setters(in.Status.ProtoReflect()), setters(in.Instances["web"][0].ProtoReflect()))
}

// punctuation removes the characters that mean nothing to any of HAProxy's parsers.
func punctuation(r rune) rune {
	if r < unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r)) || r == '_' || r == '.' || r == '-' {
		return -1
	}
	return r
}

// checkStructure appends text to one string of an input. Unless the input is then refused, the
// configuration must have the same keywords and punctuation as with harmless text.
func checkStructure(t interface{ Fatalf(string, ...any) }, field int, texts ...string) {
	structure := func(text string) (lines []string, err error) {
		in := fullInput()
		all := in.setters()
		all[field%len(all)](func(old string) string { return old + "x" + text + "x" })
		in.Layouts = Layouts{} // without spare slots, which repeat the others
		for _, l := range in.Spec.GetListeners() {
			var slots []Slot
			for _, route := range l.GetRoutes() {
				slots = append(slots, Slot{Route: route})
			}
			in.Layouts[frontendName(l)] = Layout{Slots: slots}
		}
		config, err := Render(in)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(config.Text) {
			if keyword, rest, _ := strings.Cut(strings.TrimSpace(line), " "); keyword != "" {
				lines = append(lines, keyword+" "+strings.Map(punctuation, rest))
			}
		}
		for _, name := range config.maps {
			for entry := range strings.Lines(string(config.Files[name])) {
				lines = append(lines, strings.Fields(entry)[1:]...)
			}
		}
		return lines, nil
	}
	want, wantErr := structure("harmless")
	for _, text := range texts {
		if got, err := structure(text); err == nil && (wantErr != nil || !slices.Equal(got, want)) {
			t.Fatalf("%q in string %d changes the configuration (%v):\n%s", text, field, wantErr, strings.Join(got, "\n"))
		}
	}
}

var metacharacters = []string{" ", "\n", "\r", "\t", "\x00", "#", `"`, "'", `\`, "$", "${HOME}", "%", "%[src]", "]", ")", "(", ",", "{", " }", " if ", ";", "\n  server a b", "é", "a"}

func TestTextNeverBecomesSyntax(t *testing.T) {
	for field := range fullInput().setters() {
		checkStructure(t, field, metacharacters...)
	}
	rapid.Check(t, func(t *rapid.T) {
		checkStructure(t, rapid.IntRange(0, 999).Draw(t, "field"), strings.Join(rapid.SliceOf(rapid.SampledFrom(metacharacters)).Draw(t, "text"), ""))
	})
}

func FuzzRender(f *testing.F) {
	for i, text := range metacharacters {
		f.Add(uint8(i), text)
	}
	f.Fuzz(func(t *testing.T, field uint8, text string) { checkStructure(t, int(field), text) })
}

func FuzzParseStats(f *testing.F) {
	f.Add("# pxname,svname,scur,status,\nweb,a,1,MAINT,\nweb,BACKEND")
	f.Fuzz(func(t *testing.T, text string) {
		if stats, err := parseStats(text); err == nil && len(stats) > strings.Count(text, "\n") {
			t.Errorf("%d rows in %q", len(stats), text)
		}
	})
}

func TestHAProxyChecksTheConfiguration(t *testing.T) {
	if _, err := Probe(t.Context(), Path()); err != nil {
		t.Skip(err)
	}
	config, err := Render(fullInput())
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	config.Files[ConfigFile], config.Files["bad.cfg"] = []byte(config.Text), []byte(config.Text+"  nonsense\n")
	for name, content := range config.Files {
		os.WriteFile(filepath.Join(dir, name), content, 0o600)
	}
	if err := Check(t.Context(), Path(), dir, ConfigFile); err != nil {
		t.Errorf("%v\n%s", err, config.Text)
	}
	// Users would see warnings in a replica's log after each reload.
	cmd := exec.Command(Path(), "-c", "-f", ConfigFile)
	cmd.Dir = dir
	if out, _ := cmd.CombinedOutput(); strings.Contains(string(out), "[WARNING]") {
		t.Errorf("%s", out)
	}
	if err := Check(t.Context(), Path(), dir, "bad.cfg"); err == nil || !strings.Contains(err.Error(), "nonsense") {
		t.Errorf("invalid configuration: %v", err)
	}
}

func TestWhichChangesReload(t *testing.T) {
	base, err := Render(fullInput())
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		reloads bool
		change  func(*Input, *berthv1.Listener)
	}{
		"instances":  {false, func(in *Input, _ *berthv1.Listener) { in.Instances = nil }},
		"order":      {false, func(_ *Input, l *berthv1.Listener) { slices.Reverse(l.Routes) }},
		"removal":    {false, func(_ *Input, l *berthv1.Listener) { l.Routes = l.Routes[:1] }},
		"addition":   {false, func(_ *Input, l *berthv1.Listener) { l.Routes = append(l.Routes, traffickind.DefaultRoute("new")) }},
		"conditions": {false, func(_ *Input, l *berthv1.Listener) { l.Routes[1].Host, l.Routes[1].Path = "", "/longer" }},
		"values":     {false, func(_ *Input, l *berthv1.Listener) { l.Routes[1].RateLimit, l.Routes[1].Rewrite.Host = 9, "other" }},
		"allow_from": {false, func(_ *Input, l *berthv1.Listener) { l.AllowFrom = []string{"192.0.2.0/24"} }},
		"servers":    {true, func(_ *Input, l *berthv1.Listener) { l.Routes[1].MaxInstanceRequests++ }},
		"check":      {true, func(_ *Input, l *berthv1.Listener) { l.Routes[1].Check.FailureThreshold++ }},
	} {
		in := fullInput()
		in.Layouts = base.Layouts
		c.change(in, in.Spec.Listeners[0])
		config, err := Render(in)
		if err != nil {
			t.Fatal(err)
		}
		if (config.ID != base.ID) != c.reloads || (config.Revision == base.Revision) != (name == "instances") {
			t.Errorf("%s: new ID: %t, new revision: %t", name, config.ID != base.ID, config.Revision != base.Revision)
		}
	}
}

func TestInstanceAddresses(t *testing.T) {
	onNode := &berthv1.ServiceInstance{Address: "192.0.2.1", Port: 80}
	onTenant := &berthv1.ServiceInstance{Address: "10.1.0.5", Port: 80, Network: "a", Addresses: []*berthv1.TenantAddress{
		{Network: "a", Address: "10.1.0.5"}, {Network: "b", Address: "10.2.0.5"},
	}}
	withoutPort := proto.CloneOf(onNode)
	withoutPort.Port = 0
	for _, c := range []struct {
		network  string
		instance *berthv1.ServiceInstance
		want     string
	}{
		{"", onNode, "192.0.2.1:80"}, {"b", onTenant, "10.2.0.5:80"}, {"routed", onTenant, "10.1.0.5:80"},
		{"", onTenant, "invalid AddrPort"}, {"", withoutPort, "invalid AddrPort"},
	} {
		if got := (&Input{Network: c.network}).address(c.instance).String(); got != c.want {
			t.Errorf("%v from network %q: got %s, want %s", c.instance, c.network, got, c.want)
		}
	}
}

func TestRoutesUseOnlyGrantedProtocols(t *testing.T) {
	in := &Input{Instances: map[string][]*berthv1.ServiceInstance{"web": {
		{AllocId: "tcp", OnlyProtocol: "tcp", Address: "192.0.2.1", Port: 6081, Ready: true},
		{AllocId: "udp", OnlyProtocol: "udp", Address: "192.0.2.1", Port: 9100, Ready: true},
	}}}
	for _, protocol := range []string{"tcp", "udp"} {
		if servers, _ := in.servers(&berthv1.Route{Service: "web"}, protocol); len(servers) != 1 || servers[0].AllocID != protocol {
			t.Errorf("servers of a %s route: %v", protocol, servers)
		}
	}
}

func TestUnweightedArchitectureIsTheFallback(t *testing.T) {
	route := &berthv1.Route{Service: "web", ArchWeights: map[string]uint32{"arm64": 1}}
	for _, armReady := range []bool{true, false} {
		in := &Input{Instances: map[string][]*berthv1.ServiceInstance{"web": {
			{AllocId: "arm", Arch: "arm64", Address: "192.0.2.1", Port: 80, Ready: armReady},
			{AllocId: "amd", Arch: "amd64", Address: "192.0.2.2", Port: 80, Ready: true},
		}}}
		if servers, _ := in.servers(route, "tcp"); len(servers) != 1 || (servers[0].AllocID == "arm") != armReady {
			t.Errorf("arm64 ready: %t; servers: %v", armReady, servers)
		}
	}
}
