package main

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
)

// TestDocumentHasFieldDetails checks what generated clients rely on.
func TestDocumentHasFieldDetails(t *testing.T) {
	data, err := os.ReadFile("../../openapi.json")
	if err != nil {
		t.Fatal(err)
	}
	doc := object{}
	if err := json.Unmarshal(data, &doc); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]any{
		"Job preempt x-presence":         true,
		"Job gang x-presence":            nil,
		"Job priority minimum":           0.0,
		"Job version pattern":            `^[0-9]+$`,
		"Job max_run_time pattern":       `^-?[0-9]+(\.[0-9]{1,9})?s$`,
		"LoadBalancer memory_mib format": "uint64", // only a kind uses this message
	} {
		words := strings.Fields(path)
		if got := member(doc, "components", "schemas", "berth.v1."+words[0], "properties", words[1])[words[2]]; got != want {
			t.Errorf("%s: got %v, want %v", path, got, want)
		}
	}
	for path, want := range map[string]any{"/v1/variables/{name}": true, "/v1/jobs/{job}": nil} {
		parameters, _ := member(doc, "paths", path, "get")["parameters"].([]any)
		if got := member(parameters[0])["x-slashes"]; got != want {
			t.Errorf("x-slashes of %s: got %v, want %v", path, got, want)
		}
	}
}
