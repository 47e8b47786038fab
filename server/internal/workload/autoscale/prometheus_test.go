package autoscale

import (
	"context"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func startPrometheus(t *testing.T) (url string) {
	program, err := exec.LookPath("prometheus")
	if err != nil {
		t.Skip("needs prometheus")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	dir := t.TempDir()
	os.WriteFile(filepath.Join(dir, "prometheus.yml"), nil, 0o600)
	cmd := exec.CommandContext(t.Context(), program, "--config.file", "prometheus.yml", "--storage.tsdb.path", "data", "--web.listen-address", l.Addr().String())
	cmd.Dir = dir
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	url = "http://" + l.Addr().String()
	for range 1200 {
		if _, err = queryNumber(t.Context(), url, nil, "1"); err == nil {
			return url
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Fatal(err)
	return ""
}

func wantResult(t *testing.T, url string, credentials map[string]string, query, want string) {
	t.Helper()
	value, err := queryNumber(t.Context(), url, credentials, query)
	if err == nil && fmt.Sprint(value) != want || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v and error %v, want %s", query, value, err, want)
	}
}

func TestQueryPrometheus(t *testing.T) {
	url := startPrometheus(t)
	for query, want := range map[string]string{
		"vector(42.5)": "42.5", "1e3 + 7": "1007", "absent_metric": "no data", "sum(absent_metric) or vector(0)": "0",
		"vector(0) / 0": "returned NaN", "1 / 0": "returned +Inf", "-3": "returned -3", "sum(": "parse error", "vector(1)[5m:1m]": "neither a scalar",
		`vector(1) or label_replace(vector(2), "a", "b", "", "")`: "2 series", "vector(1)[1d:1s]": "exceeds 64 KiB",
	} {
		wantResult(t, url, nil, query, want)
	}
}

func TestQueryCredentialsAndBadResponses(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		switch query := r.FormValue("query"); {
		case r.Header.Get("Authorization") != "Bearer secret" && user+":"+password != "u:p":
			w.WriteHeader(http.StatusUnauthorized)
		case query == "redirect":
			http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
		case query == "hang":
			<-r.Context().Done()
		default:
			fmt.Fprint(w, query)
		}
	}))
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	const good = `{"status":"success","data":{"resultType":"scalar","result":[1,"77"]}}`
	token := map[string]string{"ca": ca, "token": "secret\n"}
	wantResult(t, server.URL, token, good, "77")
	wantResult(t, server.URL, map[string]string{"ca": ca, "username": "u", "password": "p"}, good, "77")
	wantResult(t, server.URL, map[string]string{"ca": ca}, good, "client error: 401")
	wantResult(t, server.URL, map[string]string{"token": "secret"}, good, "certificate")
	wantResult(t, server.URL, map[string]string{"ca": "x"}, good, "no PEM certificate")
	wantResult(t, server.URL, token, "redirect", "code 307")
	wantResult(t, server.URL, token, "<html>", "the query failed")
	wantResult(t, server.URL, token, strings.Replace(good, "{", `{"warnings":["partial"],`, 1), "incomplete: partial")
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := queryNumber(ctx, server.URL, token, "hang"); err == nil {
		t.Error("a query that hangs has a result")
	}
}

func TestSourceFor(t *testing.T) {
	store := state.New()
	store.Update(1, epoch, func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: "metrics_source", Name: "default", Spec: resource.Encode(&berthv1.MetricsSource{Url: "http://p", Namespaces: []string{"a"}})})
	})
	for _, c := range []struct {
		namespace, name string
		allowed         bool
	}{{"a", "default", true}, {"b", "default", false}, {"a", "other", false}} {
		if _, err := SourceFor(store.View(), c.namespace, c.name); (err == nil) != c.allowed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
