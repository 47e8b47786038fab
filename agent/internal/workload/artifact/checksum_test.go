package artifact

import (
	"crypto/sha256"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestChecksums(t *testing.T) {
	right, wrong := fmt.Sprintf("%x", sha256.Sum256([]byte("hello"))), strings.Repeat("0", 64)
	s := &site{files: map[string][]byte{"/v1/linux/app": []byte("hello")}}
	server := httptest.NewServer(s)
	defer server.Close()
	listed := "file:" + server.URL + "/sums"
	for _, tc := range []struct{ checksum, list, fails string }{
		{"md5:5d41402abc4b2a76b9719d911017c592", "", ""},
		{"sha1:AAF4C61DDCC5E8A2DABEDE0F3B482CD9AEA9434D", "", ""},
		{right, "", ""},
		{"sha512:" + right, "", "invalid checksum"},
		{"sha256:", "", "invalid checksum"},
		{listed, right, ""},
		{listed, "# sums\n" + wrong + "  myapp\n" + wrong + "  pp\r\n" + right + " *app\r\n", ""},
		{listed, wrong + "  app\n" + right + "  ./linux/app\n" + wrong + "  darwin/app\n", ""},
		{listed, "SHA256 (app) = " + right + "\n", ""},
		{listed, wrong + "  app\n", "checksum mismatch"},
		{listed, right + "  other\n", `no entry for "app"`},
		{listed + "-missing", "", "404"},
	} {
		s.files["/sums"] = []byte(tc.list)
		_, err := Fetch(t.Context(), request(t, &berthv1.Artifact{Source: server.URL + "/v1/linux/app", Checksum: tc.checksum}))
		if (err == nil) != (tc.fails == "") || !strings.Contains(fmt.Sprint(err), tc.fails) {
			t.Errorf("%s with the list %q: got %v, want %q", tc.checksum, tc.list, err, tc.fails)
		}
	}
}

func FuzzFindChecksum(f *testing.F) {
	f.Add("MD5 (app) = 5d41402abc4b2a76b9719d911017c592\n5d41402abc4b2a76b9719d911017c592 *./app")
	f.Fuzz(func(t *testing.T, list string) {
		if sum, err := findChecksum(strings.NewReader(list), "/app"); err == nil && len(sum.want) != sum.hash.Size() {
			t.Errorf("the digest %x does not fit its hash", sum.want)
		}
	})
}
