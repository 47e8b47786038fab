package e2e

import (
	"fmt"
	"os"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/inbox"
)

// inbox starts an SMTP server and an HTTP server, and expands $SMTP and $HOOK in files. It writes the SMTP server's
// CA to inbox.pem, and appends what they receive to inbox.out.
func cmdInbox(ts *testscript.TestScript, _ bool, args []string) {
	out, err := os.OpenFile(ts.MkAbs("inbox.out"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	ts.Check(err)
	in, err := inbox.Start(func(item inbox.Item) {
		fmt.Fprintf(out, "%s %s%s\n%s\n", item.Path, item.Header.Get("Subject"), item.Header.Get("Authorization"), item.Body)
	})
	ts.Check(err)
	ts.Defer(func() { in.Close(); out.Close() })
	ts.Setenv("SMTP", in.SMTP)
	ts.Setenv("HOOK", in.URL)
	ts.Check(os.WriteFile(ts.MkAbs("inbox.pem"), []byte(in.CA), 0o600))
	for _, name := range args {
		ts.Check(os.WriteFile(ts.MkAbs(name), []byte(os.Expand(ts.ReadFile(name), ts.Getenv)), 0o600))
	}
}
