package api

import (
	"fmt"
	"testing"
)

// Only an admin sets the passphrase of the cluster backups, and no token reads it.
func TestClusterPassphrase(t *testing.T) {
	c := newNetworkCluster(t)
	c.tokens["admin"], c.tokens["operator"], c.tokens["default"] = c.token("admin"), c.token("operator"), c.token("admin:default")
	set := func(who, namespace, passphrase, more string) response {
		body := fmt.Sprintf(`{"variable": {"namespace": %q, "name": "@cluster-backup", "items": {"passphrase": %q}}%s}`, namespace, passphrase, more)
		return c.rest(c.tokens[who], "POST", "/v1/variables", body)
	}
	const secret = "correct horse battery"
	set("operator", "default", secret, "").contains(t, 403, "capability admin")
	set("default", "default", secret, "").contains(t, 403, "capability admin")
	set("admin", "shop", secret, "").contains(t, 400, "belongs in namespace")
	set("admin", "default", "short", "").contains(t, 400, "at least 12 characters")
	set("admin", "default", secret, "").want(t, 200)
	c.rest(c.tokens["admin"], "POST", "/v1/variables", `{"variable": {"name": "@mesh-ca"}}`).contains(t, 400, "invalid variable name")
	for _, who := range []string{"admin", "operator"} {
		c.call(who, "GET", "variables/@cluster-backup", 400, "write-only")
		c.call(who, "DELETE", "variables/@cluster-backup?force=true", 400, "write-only")
		if list, _ := c.call(who, "GET", "variables?namespace=*", 200, "").want(t, 200)["variables"].([]any); len(list) > 0 {
			t.Errorf("%s lists %v", who, list)
		}
	}

	put := func(path, spec string) {
		c.rest(c.tokens["admin"], "PUT", "/v1/resources/"+path, `{"spec": {`+spec+`}}`).want(t, 200)
	}
	put("backup_target/default", fmt.Sprintf(`"location": %q, "credentials": "default/backups"`, t.TempDir()))
	put("cluster_backup/default", "")
	set("admin", "default", secret+"!", "").contains(t, 409, "encrypts the data")
	set("admin", "default", secret+"!", `, "force": true`).want(t, 200)
	put("cluster_backup/default", `"credentials": "default/readable"`)
	c.call("admin", "GET", "health", 200, "unsafe setting")
}
