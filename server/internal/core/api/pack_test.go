package api

import (
	"net/http"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPackRecordsAreReadOnly(t *testing.T) {
	c := newSecuredCluster(t)
	admin := c.token("admin")
	for _, kind := range []string{"pack", "pack_archive", "pack_release", "cluster_pack_release", "cluster_pack_archive"} {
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

func TestInspectPack(t *testing.T) {
	c := newSecuredCluster(t)
	inspect := func(name, text string) response {
		q := &berthv1.InspectPackRequest{Files: []*berthv1.PackFile{{Name: name, Data: []byte(text)}}}
		return c.rest(c.token("developer:shop"), "POST", "/v1/pack-inspections", protojson.Format(q))
	}
	info := &berthv1.PackInfo{}
	noError(t, protojson.Unmarshal([]byte(inspect("pack.hcl", `
pack "site" {
  version     = "1.0.0"
  description = "A site"
  image {
    packages = ["nginx"]
    overlay  = var.content
  }
}
variable "title" { type = string }
variable "content" { default = "" }
`).body), info))
	if v := info.GetVariables(); info.GetName() != "site" || len(v) < 2 || v[0].GetFile() || !v[0].GetRequired() || !v[1].GetFile() {
		t.Errorf("got %v", info)
	}
	inspect("job.hcl", "").contains(t, http.StatusBadRequest, "no file pack.hcl")
	inspect("pack.hcl", "pack {").contains(t, http.StatusBadRequest, "pack.hcl:1")
	costly := "x = [" + strings.Repeat("1,", 380_000) + "]"
	inspect("pack.hcl", costly).contains(t, http.StatusBadRequest, "128 MiB of memory")
	q := &berthv1.ChangePackRequest{Operation: "install", Files: []*berthv1.PackFile{{Name: "pack.hcl", Data: []byte(costly)}}}
	c.rest(c.token("admin"), "POST", "/v1/packs/a/change", protojson.Format(q)).contains(t, http.StatusBadRequest, "128 MiB of memory")
}
