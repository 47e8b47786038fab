package probe

import (
	"bytes"
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func run(t *testing.T, args ...string) (r Result) {
	t.Helper()
	var out bytes.Buffer
	if err := Run(args, &out); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out.Bytes(), &r); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestReadAcceptsOnlyWhatWasWritten(t *testing.T) {
	dir := t.TempDir()
	if r := run(t, "write", dir, "one"); r.Error != "" || r.Value <= 0 {
		t.Fatalf("write: %+v", r)
	}
	if same, other := run(t, "read", dir, "one"), run(t, "read", dir, "two"); same.Error != "" || !strings.Contains(other.Error, "differs") {
		t.Errorf("the same seed: %+v; another: %+v", same, other)
	}
}

func TestUnpinnedTaskFails(t *testing.T) {
	if r := run(t, "cores", "4095"); !strings.Contains(r.Error, "granted the CPUs 4095, but runs on ") {
		t.Errorf("got %+v", r)
	}
}

func TestNVIDIA(t *testing.T) {
	const listsTwo, fails = "echo GPU-a; echo GPU-b", "[ $1 = diag ] || exit 0; echo '+-----+'; echo '| Page Retirement | Fail |'; exit 226"
	for name, c := range map[string]struct {
		programs  map[string]string
		idle      bool
		diagnosed bool
		failure   string
	}{
		"without DCGM":   {map[string]string{"nvidia-smi": listsTwo}, true, false, ""},
		"with DCGM":      {map[string]string{"nvidia-smi": listsTwo, "dcgmi": "true"}, true, true, ""},
		"busy host":      {map[string]string{"nvidia-smi": listsTwo, "dcgmi": fails}, false, false, ""},
		"DCGM fails":     {map[string]string{"nvidia-smi": listsTwo, "dcgmi": fails}, true, true, "226: Page Retirement Fail"},
		"no host engine": {map[string]string{"dcgmi": "exit 1"}, true, false, ""},
		"a GPU is lost":  {map[string]string{"nvidia-smi": "echo GPU-a"}, false, false, "GPU-b"},
		"no tools":       {nil, true, false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("PATH", dir)
			t.Setenv("NVIDIA_VISIBLE_DEVICES", "GPU-a,GPU-b")
			for program, script := range c.programs {
				if err := os.WriteFile(filepath.Join(dir, program), []byte("#!/bin/sh\n"+script), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			diagnosed, err := checkNVIDIA("/dev/[nz][ue][lr][lo]", c.idle) // null and zero
			if diagnosed != c.diagnosed || (err == nil) != (c.failure == "") || err != nil && !strings.Contains(err.Error(), c.failure) {
				t.Errorf("got %t, %v", diagnosed, err)
			}
		})
	}
}

func TestOpenCountsDevices(t *testing.T) {
	if one, two := run(t, "open", "1", os.DevNull), run(t, "open", "2", os.DevNull, "/absent/*"); one.Error != "" || !strings.Contains(two.Error, "1 of its 2") {
		t.Errorf("one: %+v; two: %+v", one, two)
	}
}

// lossy drops the datagrams that make IPv4 packets larger than mtu.
type lossy struct {
	net.PacketConn
	mtu int
}

func (c lossy) WriteTo(p []byte, to net.Addr) (int, error) {
	if len(p)+28 > c.mtu {
		return len(p), nil
	}
	return c.PacketConn.WriteTo(p, to)
}

// serveWith returns the address of a server behind a link with an MTU.
func serveWith(t *testing.T, mtu int) string {
	for range 100 { // the TCP port's number may be in use for UDP
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = listener.Close() })
		if packets, err := net.ListenPacket("udp", listener.Addr().String()); err == nil {
			t.Cleanup(func() { _ = packets.Close() })
			go echo(lossy{packets, mtu})
			go func() { _ = sink(listener) }()
			return listener.Addr().String()
		}
	}
	t.Fatal("no port is free")
	return ""
}

func TestNetwork(t *testing.T) {
	t.Run("healthy", func(t *testing.T) {
		t.Parallel()
		if r, err := network(serveWith(t, maxPacket), time.Second); err != nil || r.Value <= 0 || r.Largest != r.MTU {
			t.Errorf("got %+v, %v", r, err)
		}
	})
	t.Run("small MTU", func(t *testing.T) {
		t.Parallel()
		if r, err := network(serveWith(t, 65000), time.Second); err == nil || r.Fault != PacketSize || r.Largest != 65000 {
			t.Errorf("got %+v, %v", r, err)
		}
	})
	t.Run("no reply", func(t *testing.T) {
		t.Parallel()
		if r, err := network(serveWith(t, 0), 10*time.Millisecond); err == nil || r.Fault != NoReply {
			t.Errorf("got %+v, %v", r, err)
		}
	})
}
