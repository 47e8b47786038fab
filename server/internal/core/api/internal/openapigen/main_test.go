package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// TestUpToDate regenerates the document if the required tools are installed.
func TestUpToDate(t *testing.T) {
	root := filepath.Join("..", "..", "..", "..", "..", "..")
	if _, err := os.Stat(filepath.Join(root, ".build", "tools", "protoc-gen-openapiv3")); err != nil {
		t.Skip("the generators are not installed here")
	}
	raw, err := rawDocument(root)
	if err != nil {
		t.Fatal(err)
	}
	want, err := finish(raw)
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(filepath.Join(root, "server", "internal", "core", "api", "openapi.json"))
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Error("server/internal/core/api/openapi.json is out of date: run go generate ./server/internal/core/api")
	}
}
