package cloudinit

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/berthd/berth/problem"
)

const cloudConfig = "#cloud-config"

// readyPath runs on every boot, before the scripts of the user's data.
const readyPath = "/var/lib/cloud/scripts/per-boot/berth-ready"

// readyScript waits in the background until cloud-init has finished: result.json is written last,
// and /run is empty after a boot.
const readyScript = `#!/bin/sh
# Tells the host that cloud-init is through with this boot.
(
  while [ ! -e /run/cloud-init/result.json ]; do sleep 1; done
  word=` + ReadyLine + `
  grep -q '"errors": \[\]' /run/cloud-init/result.json || word=` + FailedLine + `
  modprobe virtio_console
  for try in 1 2 3 4 5 6 7 8 9 10; do
    for name in /sys/class/virtio-ports/*/name; do
      if [ "$(cat "$name")" = ` + ReadyPort + ` ]; then
        port=${name%/name}
        echo "$word" >"/dev/${port##*/}" && exit
      fi
    done
    sleep 1
  done
) </dev/null >/dev/null 2>&1 &
`

// Merge rules of cloud-init. Each applies when its part is merged into the preceding ones.
const (
	replaceKeys = "dict(replace)+list()+str()"
	missingKeys = "dict(no_replace)+list()+str()"
	appendLists = "dict(no_replace,recurse_list)+list(append)+str()"
)

// listConfig is a cloud-config whose values are all lists.
type listConfig map[string][]any

// userData returns the user's data followed by Berth's additions, which cloud-init merges in
// the guest. The user's text is never re-encoded: cloud-init reads YAML 1.1, and may render
// the text as a template first.
func (in *Input) userData() ([]byte, error) {
	added := in.additions()
	if in.UserData == "" {
		if users := added["users"]; users != nil {
			added["users"] = append([]any{"default"}, users...)
		}
		return added.config()
	}
	text, err := gunzip(in.UserData)
	if err != nil {
		return nil, err
	}
	reset, err := nullLists(text, added)
	if err != nil || len(added) == 0 {
		return []byte(in.UserData), err
	}
	// The image's default user is kept unless the user's data has its own list of users.
	defaults := listConfig{}
	if added["users"] != nil {
		defaults["users"] = []any{"default"}
	}
	if reset["users"] != nil {
		reset["users"] = defaults["users"]
	}
	parts := []string{userPart(text)}
	for _, p := range []struct {
		rule   string
		values listConfig
	}{{replaceKeys, reset}, {missingKeys, defaults}, {appendLists, added}} {
		if len(p.values) == 0 {
			continue
		}
		config, err := p.values.config()
		if err != nil {
			return nil, err
		}
		parts = append(parts, part("Content-Type: text/cloud-config\nMerge-Type: "+p.rule+"\n", string(config)))
	}
	return multipart(parts), nil
}

// additions returns the cloud-config for users, SSH keys and the readiness script.
func (in *Input) additions() listConfig {
	added := listConfig{}
	for _, u := range in.Users {
		added["users"] = append(added["users"], u.config())
	}
	for _, key := range in.SSHKeys {
		added["ssh_authorized_keys"] = append(added["ssh_authorized_keys"], key)
	}
	if in.Ready {
		added["write_files"] = []any{map[string]string{"path": readyPath, "permissions": "0755", "content": readyScript}}
	}
	return added
}

// config encodes a cloud-config as JSON, so that no version of YAML reads a string as another
// type.
func (l listConfig) config() ([]byte, error) {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	if err := e.Encode(l); err != nil {
		return nil, fmt.Errorf("encoding user-data: %w", err)
	}
	return []byte(cloudConfig + "\n" + b.String()), nil
}

// nullLists checks that added can be appended to text, if text is a plain cloud-config. It
// returns an empty list for each key that is null there, because cloud-init does not append
// to null.
func nullLists(text string, added listConfig) (listConfig, error) {
	null := listConfig{}
	if first, _, _ := strings.Cut(strings.TrimSpace(text), "\n"); strings.TrimSpace(first) != cloudConfig {
		return null, nil
	}
	var values map[string]any
	if err := loadYAML(text, &values, yaml.WithUniqueKeys(false)); err != nil {
		return nil, problem.New(problem.Invalid, "user_data", "invalid cloud-config: %s", err)
	}
	for _, key := range slices.Sorted(maps.Keys(added)) {
		value, present := values[key]
		if _, isList := value.([]any); isList || !present {
			continue
		}
		if value != nil {
			return nil, problem.New(problem.Invalid, "user_data", "cannot append to %q, which is not a list", key).
				WithRemedy("use a list, or remove the settings that append to this key (user, ssh_keys, ready)")
		}
		null[key] = []any{}
	}
	return null, nil
}

// loadYAML decodes the first document of text, if it has one.
func loadYAML(text string, dst any, option yaml.Option) error {
	loader, err := yaml.NewLoader(strings.NewReader(text), option)
	if err == nil {
		err = loader.Load(dst)
	}
	if bad, ok := errors.AsType[*yaml.LoadError](err); ok {
		return fmt.Errorf("line %d: %s", bad.Mark.Line, bad.Message)
	} else if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// gunzip decompresses user-data if it is compressed, as cloud-init does.
func gunzip(text string) (string, error) {
	const limit = 16 * maxText
	if !strings.HasPrefix(text, "\x1f\x8b") {
		return text, nil
	}
	var plain []byte
	z, err := gzip.NewReader(strings.NewReader(text))
	if err == nil {
		plain, err = io.ReadAll(io.LimitReader(z, limit+1))
	}
	if err != nil {
		return "", problem.New(problem.Invalid, "user_data", "invalid gzip data: %w", err)
	}
	if len(plain) > limit {
		return "", problem.New(problem.Invalid, "user_data", "decompresses to more than %d MiB", limit>>20)
	}
	return string(plain), nil
}
