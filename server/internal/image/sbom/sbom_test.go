package sbom

import (
	"fmt"
	"testing"
)

const (
	spdx = `{"spdxVersion": "SPDX-2.3", "packages": [{"name": "openssl", "versionInfo": "3.0.11-1",
		"externalRefs": [{"referenceType": "cpe23Type", "referenceLocator": "cpe"}, {"referenceType": "purl", "referenceLocator": "pkg:deb/openssl"}]}]}`
	cycloneDX = `{"bomFormat": "CycloneDX", "components": [{"name": "app", "components": [{"name": "log4j-core", "version": "2.14.1", "purl": "pkg:maven/log4j-core"}]}]}`
	trivy     = `{"metadata": {"scanFinishedOn": "2026-01-02T03:04:05Z"}, "scanner": {"result": {"SchemaVersion": 2,
		"Results": [{}, {"Vulnerabilities": [{"VulnerabilityID": "CVE-1", "PkgName": "zlib", "Severity": "HIGH"}]}]}}}`
	grype = `{"scanner": {"result": {"matches": [{"vulnerability": {"id": "GHSA-1", "severity": "Low"}, "relatedVulnerabilities": [{"id": "CVE-2"}], "artifact": {"name": "jq"}}]}}}`
)

func TestPackages(t *testing.T) {
	for doc, want := range map[string]string{
		spdx:                    "[{openssl 3.0.11-1 pkg:deb/openssl}]",
		cycloneDX:               "[{app  } {log4j-core 2.14.1 pkg:maven/log4j-core}]",
		`{}`:                    "error",
		`SPDXVersion: SPDX-2.3`: "error",
	} {
		if got, err := Packages([]byte(doc)); (err != nil) != (want == "error") || err == nil && fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, %v; want %s", doc, got, err, want)
		}
	}
}

func TestParseReport(t *testing.T) {
	for doc, want := range map[string]string{
		trivy: "2026 [{[CVE-1] zlib HIGH}]",
		grype: "1 [{[GHSA-1 CVE-2] jq Low}]",
		`{"scanner": {"result": {"SchemaVersion": 2}}}`: "1 []",
		`{"scanner": {"result": {"matches": []}}}`:      "1 []",
		`{"scanner": {"result": {"runs": []}}}`:         "error",
		`{"scanner": {"result": null}}`:                 "error",
		`{}`:                                            "error",
	} {
		if r, err := ParseReport([]byte(doc)); (err != nil) != (want == "error") || err == nil && fmt.Sprint(r.Time.Year(), r.Findings) != want {
			t.Errorf("%s: got %v, %v; want %s", doc, r, err, want)
		}
	}
}

func TestQuery(t *testing.T) {
	for _, c := range []struct {
		name, versions string
		p              Package
		want           bool
	}{
		{"OpenSSL", "", Package{Name: "openssl", Version: "3"}, true},
		{"ssl", "", Package{Name: "openssl"}, false},
		{"log4j-core", "", Package{Name: "org.apache.logging.log4j:log4j-core"}, true},
		{"x/net", "< 0.17", Package{Name: "golang.org/x/net", Version: "v0.9.0"}, true},
		{"a", "3.0.11", Package{Name: "a", Version: "1:3.0.11-1~deb12u2"}, true},
		{"a", "3.0.11-1", Package{Name: "a", Version: "3.0.11-2"}, false},
		{"a", "3.0.1", Package{Name: "a", Version: "3.0.11"}, false},
		{"a", ">= 2.0, < 2.17.1", Package{Name: "a", Version: "2.9"}, true},
		{"a", ">= 2.0, < 2.17.1", Package{Name: "a", Version: "2.17.1"}, false},
		{"a", "< 2", Package{Name: "a", Version: "(devel)"}, true},
		{"a", "2", Package{Name: "a"}, true},
	} {
		if q, err := NewQuery(c.name, c.versions); err != nil || q.Matches(c.p) != c.want {
			t.Errorf("%+v: got %v, %v", c, !c.want, err)
		}
	}
	for _, bad := range [][2]string{{"", "1"}, {"a", "< x"}, {"a", "2.*"}, {"a", "2.x"}, {"a", "~2.14"}, {"a", "^2.14"}, {"a", "1||2"}} {
		if _, err := NewQuery(bad[0], bad[1]); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, doc := range []string{spdx, cycloneDX, trivy, grype} {
		f.Add([]byte(doc))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		packages, _ := Packages(data)
		for _, p := range packages {
			if q, err := NewQuery(p.Name, ""); err == nil && !q.Matches(p) {
				t.Errorf("%+v does not match its own name", p)
			}
		}
		r, _ := ParseReport(data)
		for _, finding := range r.Findings {
			if len(finding.IDs) == 0 {
				t.Errorf("%+v has no ID", finding)
			}
		}
	})
}
