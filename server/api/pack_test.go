package api

import (
	"net/http"
	"testing"
)

func TestPackRecordsAreReadOnly(t *testing.T) {
	c := newSecuredCluster(t)
	admin := c.token("admin")
	for _, kind := range []string{"pack", "pack_archive"} {
		c.rest(admin, "PUT", "/v1/resources/"+kind+"/a", `{"spec": {}}`).contains(t, http.StatusBadRequest, "use berth pack")
		c.rest(admin, "DELETE", "/v1/resources/"+kind+"/a", "").contains(t, http.StatusBadRequest, "use berth pack")
	}
}

func TestPackRequests(t *testing.T) {
	c := newSecuredCluster(t)
	admin := c.token("admin")
	c.rest(admin, "GET", "/v1/catalogue", "").contains(t, http.StatusOK, `"packs"`)
	c.rest(admin, "GET", "/v1/packs/a", "").contains(t, http.StatusNotFound, `no pack is installed as "a"`)
	for body, want := range map[string]string{
		`{"operation": "reinstall"}`:          "unknown operation",
		`{"operation": "install"}`:            "set either catalogue or files",
		`{"operation": "stop", "data": true}`: "the operation stop does not use data",
	} {
		c.rest(admin, "POST", "/v1/packs/a/change", body).contains(t, http.StatusBadRequest, want)
	}
}
