package api

import "testing"

func TestCreatingNeverOverwrites(t *testing.T) {
	c := newVMCluster(t)
	admin := c.token("admin")
	send := func(method, path, body string, status int, want string) {
		t.Helper()
		c.rest(admin, method, "/v1/"+path, body).contains(t, status, want)
	}
	for _, call := range []struct{ method, path, first, second string }{
		{"POST", "projects", `{"name": "lab", "description": "ours", "create_only": true}`, `{"name": "lab", "quota": {"cpu_milli": 1}, "create_only": true}`},
		{"POST", "namespaces/lab/members", `{"group": "sre", "role": "owner", "create_only": true}`, `{"group": "sre", "role": "viewer", "create_only": true}`},
		{"PUT", "namespaces/plain?create_only=true", `{"description": "ours"}`, `{"description": "theirs"}`},
		{"POST", "policies?create_only=true", `{"name": "audit", "cluster": ["cluster-read"]}`, `{"name": "audit", "cluster": ["cluster-write"]}`},
	} {
		send(call.method, call.path, call.first, 200, "")
		before := c.view().Revision()
		if send(call.method, call.path, call.second, 409, "already"); c.view().Revision() != before {
			t.Errorf("%s: the refusal has changed the state", call.path)
		}
	}
	// The CLI repeats a creation to complete a project, or to change the amounts in its flags.
	send("POST", "projects", `{"name": "lab", "description": "ours", "quota": {"cpu_milli": 2000}}`, 200, "changed")
	send("POST", "projects", `{"name": "lab", "description": "theirs"}`, 409, "another description")
}
