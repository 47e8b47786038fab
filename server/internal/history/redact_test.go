package history

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

// The last case is https://github.com/OctopusDeploy/Issues/issues/7295.
func TestRedact(t *testing.T) {
	hidden := secrets{}.with("hunter2-secret").with("secret-sauce").with("yes").with("-----BEGIN KEY-----\r\n  MIIEvQIBADAN\r\n")
	for output, want := range map[string]string{
		"yes, done\xff\n":                "yes, done?\n",
		"pw=hunter2-secret-sauce!":       "pw=[redacted]!",
		"key: |\n\tMIIEvQIBADAN\nend":    "key: |\n\t[redacted]\nend",
		"er2-secret was cut off\n":       "[redacted] was cut off\n",
		"last words\nare hunter2-secret": "last words\nare [redacted]",
	} {
		if got := hidden.redact([]byte(output)); got != want {
			t.Errorf("%q: got %q, want %q", output, got, want)
		}
	}
}

func FuzzRedact(f *testing.F) {
	f.Add("aaaaaa", "aaaaaaa aaaaaa")
	f.Add("123456", strings.Repeat("123456 ", outputBytes/7))
	f.Fuzz(func(t *testing.T, value, output string) {
		hidden := secrets{}.with(value)
		got := hidden.redact([]byte(output))
		for _, secret := range hidden {
			if !strings.ContainsAny(string(secret), "?[]") && !strings.Contains(redacted, string(secret)) && strings.Contains(got, string(secret)) {
				t.Errorf("%q remains in %q", secret, got)
			}
		}
		if len(got) > outputBytes {
			t.Errorf("%d bytes", len(got))
		}
	})
}

func TestSecretsOfJob(t *testing.T) {
	l := newLab(t)
	l.Keyring = keyring.New(keyring.Config{Store: l.Store})
	put := func(namespace, name, value string) {
		l.write(func(tx *state.Tx) {
			tx.PutVariable(&berthv1.Variable{Namespace: namespace, Name: name, Items: map[string]string{"key": value}})
		})
	}
	put("shop", "db", "db-secret")
	put("shop", "other", "other-secret")
	put("shop", "@generated", "generated-secret")
	put("lab", "db", "lab-secret")
	secretsWith := func(template string) string {
		l.submit("shop", "train", nil)
		l.write(func(tx *state.Tx) {
			job := proto.CloneOf(tx.Job("shop", "train"))
			job.Groups[0].Tasks[0].Templates = []*berthv1.Template{{Data: template}}
			tx.PutJob(job)
		})
		l.finish("shop", "train", berthv1.JobStatusComplete)
		list, _ := l.ListFinishedJobs(as("viewer"), &berthv1.ListFinishedJobsRequest{})
		all, err := l.secretsOf(list.GetJobs()[0])
		if err != nil {
			return err.Error()
		}
		return fmt.Sprintf("%s", all)
	}
	l.expect([]string{secretsWith(`no action: var "db"`), secretsWith(`{{ (var "db").key }}`), secretsWith(`{{ var .alloc.job }}`)}, "[]", "[db-secret]", "[db-secret other-secret]")
	put("shop", "db", strings.Repeat("x", maxSecretBytes+1))
	if got := secretsWith(`{{ var "db" }}`); !strings.Contains(got, "too much to redact") {
		t.Errorf("with large variables: %.100s", got)
	}
	if _, err := l.secretsOf(&berthv1.FinishedJob{Id: "1-0"}); err == nil {
		t.Error("a job without a spec has no secrets")
	}
}
