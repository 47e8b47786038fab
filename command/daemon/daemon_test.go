package daemon

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestLock(t *testing.T) {
	name := filepath.Join(t.TempDir(), "agent.lock")
	unlock, err := LockFile(name, "agent")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := LockFile(name, "agent"); !problem.Is(err, problem.Conflict) || !strings.Contains(err.Error(), "another agent (process ") {
		t.Errorf("second lock: %v", err)
	}
	unlock()
	unlock, err = LockFile(name, "agent")
	if err != nil {
		t.Errorf("lock after release: %v", err)
	}
	unlock()
}

// TestReload checks that reloadable settings are applied and that an invalid file changes nothing.
func TestReload(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "a.hcl")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("log_level = \"warn\"\nagent {\n  servers = [\"h\"]\n}\n")
	log := new(strings.Builder)
	load := func() (*config.Config, error) {
		cfg, err := config.Load([]string{dir}, func(string) string { return "" })
		if err != nil {
			return nil, err
		}
		cfg.Agent.Enabled = true
		return cfg, cfg.Check()
	}
	cfg, err := load()
	if err != nil {
		t.Fatal(err)
	}
	d := &daemon{opts: Options{Load: load, PrintError: func(error) {}}, cfg: cfg, level: new(slog.LevelVar)}
	d.log = newLogger(log, cfg, d.level)
	var meta map[string]string
	var taints []*berthv1.Taint
	d.reconfigure = func(m map[string]string, t []*berthv1.Taint) { meta, taints = m, t }
	write("log_level = \"info\"\nagent {\n  servers = [\"h2\"]\n  meta = { rack = \"r2\" }\n  taints = [\"spot:avoid\"]\n}\n")
	d.reload(t.Context())
	if !strings.Contains(log.String(), `applied="log_level agent.meta agent.taints" needs_restart=agent.servers`) || meta["rack"] != "r2" ||
		len(taints) != 1 || taints[0].GetEffect() != berthv1.Taint_avoid {
		t.Error(log.String(), meta)
	}
	log.Reset()
	write("log_level = \"loud\"\n")
	d.reload(t.Context())
	if !strings.Contains(log.String(), "cannot reload the configuration") || d.cfg.LogLevel != "info" || d.level.Level().String() != "INFO" {
		t.Errorf("level after an invalid file is %s: %s", d.level.Level(), log)
	}
}
