package packs

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestGitSource(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("GIT_CONFIG_GLOBAL", dir+"/config")
	const setup = `git init -q && echo a | tee README.md >pack.hcl && git add . &&
		git -c user.name=a -c user.email=a@example.com commit -qm a && printf '[core]\nautocrlf = true\n' >config`
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", setup).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	t.Setenv("GIT_INDEX_FILE", dir+"/index")
	source, flags := "git+file://"+dir, &sourceFlags{}
	p, _, err := flags.fetch(t.Context(), source)
	if err != nil {
		t.Fatal(err)
	}
	if got := string(p.Files()[0].GetData()); got != "a\n" {
		t.Errorf("the user's settings changed a file to %q", got)
	}
	if _, err := os.Stat("index"); err == nil {
		t.Error("the caller's index was written")
	}
	for source, want := range map[string]string{
		source + "//shop":         "shop: cannot read the directory",
		source + "?ref=v1":        "invalid git source",
		source + "@abc1234":       "full commit hash",
		"git@example.com:a/b.git": "git+ssh://",
	} {
		if _, _, err := flags.fetch(t.Context(), source); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", source, err, want)
		}
	}
}
