package gateway

import (
	"strings"
	"testing"
)

func TestPathAt(t *testing.T) {
	const text = `{"job": {"name": "x", "groups": [{"count": 1}, {"tasks": [{"driver": [true]}]}], "meta": {}}, "last": null}`
	for at, want := range map[string]string{
		`"x"`: "job.name", `1`: "job.groups[0].count", `true`: "job.groups[1].tasks[0].driver[0]",
		`"tasks"`: "job.groups[1].tasks", `null`: "last", `{}`: "job.meta", `"job"`: "job",
	} {
		if got := pathAt([]byte(text), strings.Index(text, at)); got != want {
			t.Errorf("%s: %s, want %s", at, got, want)
		}
	}
}
