package api

import "testing"

func TestOmittedFieldIsNotZero(t *testing.T) {
	m := newCluster(t, 1).members[0]
	for _, tc := range []struct{ path, field, zero string }{
		{"/v1/jobs/web/scale", "count", "0"},
		{"/v1/allocs/a0000000/health", "healthy", "false"},
		{"/v1/nodes/a0000000/eligibility", "eligibility", `"eligible"`},
		{"/v1/nodes/a0000000/devices/partition", "profiles", `[], "device_id": "gpu0"`},
	} {
		for _, body := range []string{"", "{}", `{"` + tc.field + `": null}`} {
			if p := m.call(t, "POST", tc.path, body).problem(t, 400); p["reason"] != tc.field+" is missing" {
				t.Errorf("%s with %q: %v", tc.path, body, p)
			}
		}
		// An explicit zero reaches the handler, which does not find the object.
		m.call(t, "POST", tc.path, `{"`+tc.field+`": `+tc.zero+`}`).problem(t, 404)
	}
}
