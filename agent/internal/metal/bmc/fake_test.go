package bmc

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
)

const (
	fakeHost   = "bmc.invalid"
	systemPath = "/redfish/v1/Systems/1"
)

// fake is a Redfish service in memory, for tests in virtual time. It serves a tree of resources,
// and applies writes as the standard describes unless intercept answers them.
type fake struct {
	mu   sync.Mutex
	tree map[string]document
	// writes are the requests other than GET, as "METHOD path body".
	writes []string
	reads  int
	// intercept may change the tree, and reports whether it has answered. delay slows a request.
	intercept func(w http.ResponseWriter, r *http.Request, body document) bool
	delay     func(path string) time.Duration
}

func parse(text string) (d document) {
	if err := json.Unmarshal([]byte(text), &d); err != nil {
		panic(fmt.Sprintf("%v in %s", err, text))
	}
	return d
}

func newFake() *fake {
	f := &fake{tree: map[string]document{}}
	f.set("/redfish/v1", `{"Systems": {"@odata.id": "/redfish/v1/Systems"}, "Chassis": {"@odata.id": "/chassis"}}`)
	f.list("/redfish/v1/Systems", systemPath)
	f.set(systemPath, `{"PowerState": "On", "Links": {"ManagedBy": [{"@odata.id": "/manager"}]},
		"Boot": {"BootSourceOverrideTarget": "None", "BootSourceOverrideEnabled": "Disabled", "BootSourceOverrideMode": "UEFI"},
		"Actions": {"#ComputerSystem.Reset": {"target": "/reset"}}}`)
	f.set("/manager", `{"Id": "1"}`)
	f.list("/chassis", "/chassis/1")
	f.set("/chassis/1", `{"Id": "1"}`)
	return f
}

// set merges properties into a resource.
func (f *fake) set(path, properties string) {
	if f.tree[path] == nil {
		f.tree[path] = document{}
	}
	merge(f.tree[path], parse(properties))
}

func merge(into, from document) {
	for name, value := range from {
		if child := from.child(name); child != nil && into.child(name) != nil {
			merge(into.child(name), child)
		} else {
			into[name] = value
		}
	}
}

func (f *fake) list(path string, members ...string) {
	links := []any{}
	for _, member := range members {
		links = append(links, map[string]any{"@odata.id": member})
	}
	f.tree[path] = document{"Members": links}
}

func (f *fake) client(t *testing.T) *Client {
	c := newClient(t, Endpoint{Address: "redfish://" + fakeHost, Username: username, Password: password})
	c.proto.(*redfishConn).transport = f
	return c
}

// refuse answers with a Redfish error.
func refuse(w http.ResponseWriter, status int, id, message string) bool {
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"error": {"code": "Base.1.8.GeneralError", "message": "See ExtendedInfo.", "@Message.ExtendedInfo": [{"MessageId": "Base.1.8.%s", "Message": %q}]}}`, id, message)
	return true
}

func (f *fake) CloseIdleConnections() {}

func (f *fake) RoundTrip(r *http.Request) (*http.Response, error) {
	path := strings.TrimSuffix(r.URL.Path, "/")
	if f.delay != nil {
		if err := delay.Sleep(r.Context(), f.delay(path)); err != nil {
			return nil, err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var body document
	if r.Method == http.MethodGet {
		f.reads++
	} else {
		text, _ := io.ReadAll(r.Body)
		body, f.writes = parse(string(text)), append(f.writes, fmt.Sprintf("%s %s %s", r.Method, path, text))
	}
	w := httptest.NewRecorder()
	if f.intercept == nil || !f.intercept(w, r, body) {
		f.serve(w, r, path, body)
	}
	return w.Result(), nil
}

func (f *fake) serve(w http.ResponseWriter, r *http.Request, path string, body document) {
	resource := f.tree[path]
	if page := f.tree[path+"?"+r.URL.RawQuery]; page != nil {
		resource = page
	}
	drive, action, _ := strings.Cut(path, "/Actions/VirtualMedia.")
	switch {
	case action != "" && f.tree[drive] != nil:
		maps.Copy(f.tree[drive], document{"Inserted": action == "InsertMedia", "Image": body["Image"]})
	case r.Method == http.MethodPost && body.has("ResetType"):
	case resource == nil:
		refuse(w, http.StatusNotFound, "ResourceMissingAtURI", "Not found.")
	case r.Method == http.MethodPatch:
		merge(resource, body)
	default:
		_ = json.NewEncoder(w).Encode(resource)
	}
}

func (f *fake) wantWrites(t *testing.T, want ...string) {
	t.Helper()
	got := strings.NewReplacer("BootSourceOverride", "", `"`, "", "/redfish/v1", "").Replace(strings.Join(f.writes, "\n"))
	if got != strings.Join(want, "\n") {
		t.Errorf("got the writes\n%s\nwant\n%s", got, strings.Join(want, "\n"))
	}
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if got := fmt.Sprint(err); want == "" && err != nil || !strings.Contains(got, want) {
		t.Errorf("got the error %s, want %q", got, want)
	}
}

func formatSensors(sensors []Sensor) string {
	var parts []string
	for _, s := range sensors {
		value := "none"
		if s.Value != nil {
			value = fmt.Sprint(*s.Value)
		}
		parts = append(parts, fmt.Sprintf("%s=%s %s %s", s.Name, value, s.Unit, s.Status))
	}
	return strings.Join(parts, "; ")
}
