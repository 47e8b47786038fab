// Package enroll prepares a host's directories for `berth cluster init` and `berth cluster join`.
// It writes the key file and one configuration file, and edits no other configuration.
package enroll

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
)

// packagedDataDirs are the data directories of the systemd units, by role.
var packagedDataDirs = map[string]string{pki.RoleServer: "/var/lib/berth-server", pki.RoleAgent: "/var/lib/berth"}

// Host is a server or an agent that is being set up.
type Host struct {
	Role, ConfigDir string
	// Config is the existing configuration with the new settings applied.
	Config *config.Config

	existing config.Config
	settings map[string]string // by path, such as "server.join"
}

// Open reads the configuration in configDir and applies settings to it. It writes nothing.
func Open(role, configDir string, settings map[string]string) (h *Host, err error) {
	h = &Host{Role: role, Config: config.Default(), settings: map[string]string{}}
	if h.ConfigDir, err = filepath.Abs(configDir); err != nil {
		return nil, err
	}
	h.Config.DataDir, h.Config.Bind = "", "" // to detect whether a file sets them
	if exists(h.ConfigDir) {
		files, err := config.Files([]string{h.ConfigDir})
		if err == nil {
			err = h.Config.ReadFiles(files)
		}
		if err != nil {
			return nil, err
		}
	}
	h.existing = *h.Config
	for _, path := range slices.Sorted(maps.Keys(settings)) {
		if path == "data_dir" {
			continue
		}
		if err := h.Set(path, settings[path]); err != nil {
			return nil, err
		}
	}
	if h.Config.DataDir, err = filepath.Abs(cmp.Or(settings["data_dir"], h.Config.DataDir, h.defaultDataDir())); err != nil {
		return nil, err
	}
	// Both roles read every file, so a second data_dir would move the other role's data.
	if h.existing.DataDir == "" && h.existing.Server.KeysFile+h.existing.Agent.KeysFile == "" && !h.Packaged() {
		h.settings["data_dir"] = h.Config.DataDir
	}
	if h.Config.Name == "" {
		h.Config.Name, err = os.Hostname()
	}
	return h, cmp.Or(err, h.Config.Check())
}

func (h *Host) defaultDataDir() string {
	if defaultDir := config.Default().DataDir; h.Role == pki.RoleServer && !hasRaft(packagedDataDirs[h.Role]) && hasRaft(defaultDir) {
		return defaultDir // the server was started without the systemd unit
	}
	return packagedDataDirs[h.Role]
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func hasRaft(dataDir string) bool { return exists(filepath.Join(dataDir, "server", "raft")) }

// HasServerData reports whether a server has already run in the data directory.
func (h *Host) HasServerData() bool { return hasRaft(h.Config.DataDir) }

// HasAgentData reports whether an agent has already run in the data directory.
func (h *Host) HasAgentData() bool { return exists(h.nodeIDFile()) }

// Packaged reports whether the host uses the directories of the systemd units.
func (h *Host) Packaged() bool {
	return h.ConfigDir == config.DefaultDir && h.Config.DataDir == packagedDataDirs[h.Role]
}

// Set validates a setting and adds it to the generated configuration.
func (h *Host) Set(path, value string) error {
	h.settings[path] = value
	return h.Config.Set(path, path, value)
}

// KeysFile returns the path of the role's key file.
func (h *Host) KeysFile() string {
	if h.Role == pki.RoleServer {
		return cmp.Or(h.existing.Server.KeysFile, filepath.Join(h.Config.DataDir, "keys", "server.json"))
	}
	return cmp.Or(h.existing.Agent.KeysFile, filepath.Join(h.Config.DataDir, "keys", "node.pem"))
}

// HasKeys reports whether the host was set up for this role before.
func (h *Host) HasKeys() bool { return exists(h.KeysFile()) }

// Prepare creates the directories and checks that they are writable. Call it before using a join
// token, which may be single-use.
func (h *Host) Prepare() error {
	for _, d := range []struct{ flag, dir string }{{"-config-dir", h.ConfigDir}, {"-data-dir", h.Config.DataDir}} {
		err := atomicfile.MkdirAll(d.dir, 0o755) // the daemon may run as another user
		if err == nil {
			err = unix.Access(d.dir, unix.W_OK)
		}
		if err != nil {
			return problem.New(problem.Invalid, d.dir, "cannot write to the directory: %w", err).WithRemedy("run the command as root, or set %s", d.flag)
		}
	}
	return nil
}

func (h *Host) nodeIDFile() string { return filepath.Join(h.Config.DataDir, "agent", "node-id") }

// NodeID returns the ID in the agent's data directory, or a new one.
func (h *Host) NodeID() (string, error) {
	id, err := os.ReadFile(h.nodeIDFile())
	if errors.Is(err, fs.ErrNotExist) {
		return uuid.NewString(), nil
	}
	return strings.TrimSpace(string(id)), err
}

// SaveNodeID stores the ID for the agent's first start.
func (h *Host) SaveNodeID(id string) error { return pki.WriteFile(h.nodeIDFile(), []byte(id+"\n")) }

// Save writes the configuration and then the keys, so a failed command can be repeated.
// Existing keys are kept with the suffix ".old".
func (h *Host) Save(keys []byte) error {
	h.settings[h.Role+".keys_file"] = h.KeysFile()
	if err := h.writeConfig(); err != nil {
		return err
	}
	if old, err := os.ReadFile(h.KeysFile()); err == nil {
		if err := pki.WriteFile(h.KeysFile()+".old", old); err != nil {
			return err
		}
	}
	created := []string{h.KeysFile()}
	if dir := filepath.Dir(h.KeysFile()); !exists(dir) {
		if err := atomicfile.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
			return err
		}
		created = append(created, dir)
	}
	if err := pki.WriteFile(h.KeysFile(), keys); err != nil {
		return err
	}
	if err := h.chown(created); err != nil {
		return err
	}
	return errors.Join(atomicfile.Sync(h.KeysFile()), atomicfile.Sync(h.Config.DataDir)) // for the new owner
}

// chown changes the owner of the files that root has created to the daemon's user: berth for a
// packaged server, otherwise the owner of the data directory. keyPaths may be outside that directory.
func (h *Host) chown(keyPaths []string) error {
	var owner unix.Stat_t
	if err := unix.Stat(h.Config.DataDir, &owner); err != nil || os.Geteuid() != 0 {
		return err
	}
	uid, gid := int(owner.Uid), int(owner.Gid)
	if u, err := user.Lookup("berth"); err == nil && h.Role == pki.RoleServer && h.Packaged() {
		uid, _ = strconv.Atoi(u.Uid)
		gid, _ = strconv.Atoi(u.Gid)
	}
	root, err := os.OpenRoot(h.Config.DataDir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	for _, name := range []string{".", "keys", filepath.Join("keys", filepath.Base(h.KeysFile())), h.Role, filepath.Join(h.Role, "node-id")} {
		if err := root.Lchown(name, uid, gid); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for _, path := range keyPaths {
		if strings.HasPrefix(path, filepath.Join(h.Config.DataDir, "keys")) {
			continue // changed above, without following links that the daemon's user could have placed
		}
		if err := os.Lchown(path, uid, gid); err != nil {
			return err
		}
	}
	return nil
}

// StartCommand returns the shell command that starts the daemon.
func (h *Host) StartCommand() string {
	if h.Packaged() && exists("/run/systemd/system") && exists("/usr/lib/systemd/system/berth-"+h.Role+".service") {
		return "systemctl enable --now berth-" + h.Role
	}
	return "berth " + h.Role + " -config " + shellescape.Quote(h.ConfigDir) + " -data-dir " + shellescape.Quote(h.Config.DataDir)
}
