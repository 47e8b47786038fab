package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
)

// Login is the CLI's saved connection to a cluster.
type Login struct {
	Address    string `json:"address"`
	CACert     string `json:"ca_cert,omitempty"` // PEM
	ServerName string `json:"tls_server_name,omitempty"`
	Namespace  string `json:"namespace,omitempty"`
	Token      string `json:"token,omitempty"`
	// DeviceKey exempts this client from the delays that failed logins of other clients cause.
	DeviceKey string `json:"device_key,omitempty"`
	// ClientCert and ClientKey are absolute paths.
	ClientCert string `json:"client_cert,omitempty"`
	ClientKey  string `json:"client_key,omitempty"`
}

// LoginPath returns the file of the current context's login, or "" if the user has no home directory.
func LoginPath(getenv func(string) string) string { return ContextPath(getenv, CurrentContext(getenv)) }

// defaultLoginPath returns the file of the context "default".
func defaultLoginPath(getenv func(string) string) string {
	switch {
	case getenv("BERTH_LOGIN_FILE") != "":
		return getenv("BERTH_LOGIN_FILE")
	case getenv("XDG_CONFIG_HOME") != "":
		return filepath.Join(getenv("XDG_CONFIG_HOME"), "berth", "login.json")
	case getenv("HOME") != "":
		return filepath.Join(getenv("HOME"), ".config", "berth", "login.json")
	}
	return ""
}

// LoadLogin returns the current context's login, or the zero value if there is none.
func LoadLogin(getenv func(string) string) (Login, error) {
	return LoadContext(getenv, CurrentContext(getenv))
}

// LoadContext returns a context's login, or the zero value if there is none.
func LoadContext(getenv func(string) string, name string) (Login, error) {
	if err := CheckContextName(name); err != nil {
		return Login{}, err
	}
	var saved Login
	path := ContextPath(getenv, name)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return saved, nil // HOME may be another user's, as after su
	}
	data, err := os.ReadFile(path)
	if err == nil && len(data) > 0 {
		err = json.Unmarshal(data, &saved)
	}
	if err != nil {
		return Login{}, problem.New(problem.Invalid, path, "cannot read the saved login: %w", err).
			WithRemedy("delete the file and run `berth login`")
	}
	return saved, nil
}

// SaveLogin atomically replaces the saved login. Only the user can read the file.
func (a *App) SaveLogin(l Login) error {
	if err := CheckContextName(CurrentContext(a.Getenv)); err != nil {
		return err
	}
	path := LoginPath(a.Getenv)
	if info, err := os.Stat(path); path == "" || err == nil && !info.Mode().IsRegular() {
		return problem.New(problem.Invalid, path, "cannot save the login: the path is unset or not a regular file").WithRemedy("set HOME or BERTH_LOGIN_FILE")
	}
	if err := l.write(path); err != nil {
		return fmt.Errorf("saving the login: %w", err)
	}
	return nil
}

func (l Login) write(path string) error {
	if err := atomicfile.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	data, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}
	if path, err = followLinks(path); err != nil {
		return err
	}
	return atomicfile.Write(path, append(data, '\n'), 0o600, atomicfile.SyncDir)
}
