package sites

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"testing"

	"github.com/strongswan/govici/vici"
)

// serveSAs answers each command with n list-sa events and the response, all in one write.
func serveSAs(conn net.Conn, n int) {
	const command, response, confirm, event, sectionStart, sectionEnd = 0, 1, 5, 7, 1, 2
	packet := func(body ...byte) []byte {
		return append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
	}
	named := func(kind byte, name string) []byte { return append([]byte{kind, byte(len(name))}, name...) }
	sa := packet(slices.Concat(named(event, "list-sa"), named(sectionStart, connectionName), []byte{sectionEnd})...)
	for {
		var length uint32
		if binary.Read(conn, binary.BigEndian, &length) != nil {
			return
		}
		request, reply := make([]byte, length), packet(confirm)
		if _, err := io.ReadFull(conn, request); err != nil {
			return
		}
		if request[0] == command {
			reply = append(slices.Repeat(sa, n), packet(response)...)
		}
		if _, err := conn.Write(reply); err != nil {
			return
		}
	}
}

func TestListSAsMissesNone(t *testing.T) {
	const want = 20
	for range 200 {
		client, daemon := net.Pipe()
		go serveSAs(daemon, want)
		session, err := vici.NewSession(vici.WithDialContext(func(context.Context, string, string) (net.Conn, error) { return client, nil }))
		if err != nil {
			t.Fatal(err)
		}
		all, err := listSAs(t.Context(), session)
		_ = session.Close()
		if err != nil || len(all) != want {
			t.Fatalf("got %d associations (%v), want %d", len(all), err, want)
		}
	}
}
