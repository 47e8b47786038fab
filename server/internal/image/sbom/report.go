package sbom

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"
)

// severities are in ascending order.
var severities = []string{"none", "low", "medium", "high", "critical"}

// Rank orders severities. It returns -1 for an unknown one.
func Rank(severity string) int {
	if severity = strings.ToLower(severity); severity == "negligible" {
		return 0
	}
	return slices.Index(severities, severity)
}

// Report is the result of a vulnerability scan.
type Report struct {
	// Time is when the scan finished, or zero.
	Time     time.Time
	Findings []Finding
}

// Finding is a vulnerability in a package.
type Finding struct {
	// IDs has the vulnerability's ID, and then its aliases.
	IDs               []string
	Package, Severity string
}

// scanResult has the fields of Trivy's and Grype's JSON output.
type scanResult struct {
	SchemaVersion int
	Results       []struct {
		Vulnerabilities []struct{ VulnerabilityID, PkgName, Severity string }
	}

	Matches []struct {
		Vulnerability          struct{ ID, Severity string }
		RelatedVulnerabilities []struct{ ID string }
		Artifact               struct{ Name string }
	}
}

// ParseReport reads cosign's vulnerability predicate with a result from Trivy or Grype. A result
// in another format is an error, and never a report without findings. The report's time is set
// even then, if it is readable.
func ParseReport(data []byte) (Report, error) {
	var predicate struct {
		Scanner  struct{ Result json.RawMessage }
		Metadata struct{ ScanFinishedOn time.Time }
	}
	var result scanResult
	err := json.Unmarshal(data, &predicate)
	r := Report{Time: predicate.Metadata.ScanFinishedOn}
	if err != nil || json.Unmarshal(predicate.Scanner.Result, &result) != nil || result.SchemaVersion != 2 && result.Matches == nil {
		return r, errors.New("the report has no result in the JSON format of Trivy or Grype")
	}
	for _, target := range result.Results {
		for _, v := range target.Vulnerabilities {
			r.Findings = append(r.Findings, Finding{[]string{v.VulnerabilityID}, v.PkgName, v.Severity})
		}
	}
	for _, m := range result.Matches {
		f := Finding{[]string{m.Vulnerability.ID}, m.Artifact.Name, m.Vulnerability.Severity}
		for _, related := range m.RelatedVulnerabilities {
			f.IDs = append(f.IDs, related.ID)
		}
		r.Findings = append(r.Findings, f)
	}
	return r, nil
}
