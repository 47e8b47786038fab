package cloudinit

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"os"
	"os/exec"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/berthd/berth/drivers/qemu/guest"
)

// parsedSeed is the merged cloud-config and the scripts that cloud-init finds in a seed file.
type parsedSeed struct {
	Config  map[string]any
	Scripts []string
}

// interpret runs the parsers and mergers of Debian's cloud-init on files.
func interpret(t *testing.T, files map[string][]byte) map[string]parsedSeed {
	t.Helper()
	const python = "/usr/bin/python3"
	if _, err := os.Stat(python); err != nil {
		t.Skip("needs python3")
	}
	dir := guest.Unpacked(t, "cloud-init", "python3-yaml", "python3-jinja2", "python3-markupsafe", "python3-jsonpatch", "python3-json-pointer",
		"python3-requests", "python3-urllib3", "python3-idna", "python3-certifi", "python3-charset-normalizer", "python3-chardet", "python3-six", "python3-configobj")
	input, err := json.Marshal(files)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), python, "testdata/interpret.py")
	cmd.Env = []string{"PYTHONPATH=" + dir + "/usr/lib/python3/dist-packages"}
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), t.Output()
	out, err := cmd.Output()
	var results map[string]parsedSeed
	if err == nil {
		err = json.Unmarshal(out, &results)
	}
	if err != nil {
		t.Fatal(err)
	}
	return results
}

func seedFile(t *testing.T, in Input, name string) []byte {
	t.Helper()
	image, err := Build(in)
	if err != nil {
		t.Fatalf("%+v: %v", in, err)
	}
	return []byte(read(t, image)[name])
}

func gzipped(text string) string {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = z.Write([]byte(text))
	_ = z.Close()
	return b.String()
}

var userDataCases = map[string]string{
	"YAML 1.1": "#cloud-config\nssh_deletekeys: no\nchpasswd: {expire: off}\nusers:\n  - {name: bob, lock_passwd: no}\nat: 12:30\nday: 2024-01-01\n" +
		"write_files:\n  - {path: /a, permissions: 0644}\n  - {path: /b, permissions: \"0600\", content: !!binary aGk=}\n",
	"jinja":            "## template: jinja\n#cloud-config\nusers:\n  - name: bob\nwrite_files:\n  - {path: /etc/motd, content: \"{{ v1.local_hostname }}\"}\n",
	"jinja script":     "## template: jinja\n#!/bin/sh\necho {{ v1.local_hostname }}\n",
	"anchors":          "#cloud-config\nwrite_files:\n- &a {path: /x, owner: bob}\n- <<: *a\n  path: /y\n",
	"duplicate keys":   "#cloud-config\nruncmd: [a]\nruncmd: [b]\n",
	"null lists":       "#cloud-config\nusers:\nwrite_files:\nssh_authorized_keys: ~\n",
	"no users":         "#cloud-config\nusers: []\n",
	"merge rule":       "#cloud-config\nmerge_how: dict(replace)+list(replace)\nssh_authorized_keys: [a b]\n",
	"leading space":    "\n#cloud-config\nusers: [bob]\n",
	"final newline":    "#cloud-config\nfinal_message: |\n  done\n",
	"no final newline": "#cloud-config\nfinal_message: |\n  done",
	"Unicode":          "#cloud-config\nfinal_message: grüß 世界\n",
	"CRLF":             "#cloud-config\r\nusers: [bob]\r\n",
	"script":           "#!/bin/sh\necho grüß 世界\n",
	"archive":          "#cloud-config-archive\n- content: \"#cloud-config\\nusers: [bob]\"\n- content: \"#!/bin/sh\"\n",
	"JSON patch":       "#cloud-config-jsonp\n[{\"op\": \"add\", \"path\": \"/users\", \"value\": [\"bob\"]}]\n",
	"gzip":             gzipped("#cloud-config\nusers: [bob]\n"),
	"MIME": "From nobody Mon Jan  1 00:00:00 2024\nSubject: seed\nContent-Type: multipart/mixed; boundary=x\nMIME-Version: 1.0\n\n" +
		"--x\nContent-Type: text/cloud-config\n\nusers: [bob]\n--x\nContent-Type: text/x-shellscript\n\n#!/bin/sh\n--x--\n",
}

// The seed must mean what the user's data means on its own, plus the appended entries.
func TestUserDataIsPreserved(t *testing.T) {
	const sshKey = "ssh-ed25519 AAAA zoë: #1"
	files := map[string][]byte{}
	for name, text := range userDataCases {
		in := Input{Datasource: NoCloud, UserData: text, Users: []User{{Name: "no", Groups: []string{"on"}}}, SSHKeys: []string{sshKey}, Ready: true}
		files[name], files[name+" seed"] = []byte(text), seedFile(t, in, "user-data")
	}
	results := interpret(t, files)
	for name := range userDataCases {
		want := results[name]
		if len(want.Config)+len(want.Scripts) == 0 {
			t.Errorf("%s: cloud-init finds nothing in the user's data", name)
		}
		if want.Config["users"] == nil {
			want.Config["users"] = []any{"default"}
		}
		for list, entry := range map[string]any{
			"users":               map[string]any{"name": "no", "groups": []any{"on"}, "lock_passwd": true},
			"ssh_authorized_keys": sshKey,
			"write_files":         map[string]any{"path": readyPath, "permissions": "0755", "content": readyScript},
		} {
			own, _ := want.Config[list].([]any)
			want.Config[list] = append(own, entry)
		}
		if diff := cmp.Diff(want, results[name+" seed"]); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestHostnameStaysAString(t *testing.T) {
	names := []string{"web-0", "no", "Off", "null", "010", "0x1f", "0b1", "1.5", "1.0e-3", "2024-01-01", "2024-13-45", "123456789012345678901234567890"}
	files := map[string][]byte{}
	for _, name := range names {
		files[name+" meta-data"] = seedFile(t, Input{Datasource: NoCloud, InstanceID: "i", Hostname: name}, "meta-data")
	}
	results := interpret(t, files)
	for _, name := range names {
		if got := results[name+" meta-data"].Config["local-hostname"]; got != name {
			t.Errorf("cloud-init reads hostname %q as %#v", name, got)
		}
	}
}
