package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPageIsUpToDate(t *testing.T) {
	root, err := repository()
	if err != nil {
		t.Fatal(err)
	}
	want, err := generate(root)
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s is out of date; run go generate ./jobspec", page)
	}
	for _, word := range []string{"FUNCTIONS", "LIMITS", "``", "<KEY> "} {
		if strings.Contains(strings.ReplaceAll(want, "```", ""), word) {
			t.Errorf("the page contains %q", word)
		}
	}
}

func TestFormsAreUpToDate(t *testing.T) {
	root, err := repository()
	if err != nil {
		t.Fatal(err)
	}
	want, err := generateForms(root)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(root, formsFile)); err != nil || string(got) != want {
		t.Errorf("%s is out of date (%v); run go generate ./jobspec", formsFile, err)
	}
}
