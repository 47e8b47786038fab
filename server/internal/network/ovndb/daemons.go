package ovndb

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/engine/ovn"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// database describes one of the two databases. Ports are offsets from OVN.port.
type database struct {
	name, title, schema  string
	raftPort, clientPort int
}

var (
	northbound = database{"northbound", "OVN_Northbound", ovn.NorthboundSchema, 1, 3}
	southbound = database{"southbound", "OVN_Southbound", ovn.SouthboundSchema, 2, 4}
	databases  = []database{northbound, southbound}
)

const (
	relayPort = 0
	// electionTimer is in milliseconds. OVSDB's default of 1 s causes elections during compactions.
	electionTimer = "3000"
	// inactivityProbe is in milliseconds. A client does not answer while it recomputes its flows.
	inactivityProbe = 60_000
)

// listenerSchema is that of a small database in each ovsdb-server, which holds the settings of its
// TCP port. Flags can set neither a role nor a probe interval, and the Connection tables of OVN are
// the same on every server.
const listenerSchema = `{"name": "Listener", "version": "1.0.0", "tables": {
	"Root": {"isRoot": true, "columns": {"remotes": {"type": {"key": {"type": "uuid", "refTable": "Remote"}}}}},
	"Remote": {"columns": {"target": {"type": "string"}, "role": {"type": "string"}, "inactivity_probe": {"type": "integer"}}}}}`

func address(status *berthv1.OVNStatus, ip string, port int) string {
	return "ssl:" + net.JoinHostPort(ip, strconv.Itoa(int(status.GetPort())+port))
}

// addresses returns a port's address on every member.
func addresses(status *berthv1.OVNStatus, port int) (all []string) {
	for _, ip := range status.GetMembers() {
		all = append(all, address(status, ip, port))
	}
	slices.Sort(all)
	return all
}

func (s *Service) file(db database) string   { return filepath.Join(s.cfg.Dir, db.name+".db") }
func (s *Service) socket(db database) string { return filepath.Join(s.cfg.Dir, db.name+".sock") }

func (s *Service) has(db database) bool {
	_, err := os.Stat(s.file(db))
	return err == nil
}

func (s *Service) run(ctx context.Context, program string, args ...string) error {
	_, err := ovn.Run(ctx, s.cfg.Dir, program, args...)
	return err
}

// server returns an ovsdb-server that accepts certificates of one CA on a port, and gives them a role.
func (s *Service) server(name, ca, role string, port int, args ...string) ovn.Daemon {
	status, ip := s.local.GetStatus(), s.local.GetAddress()
	if strings.Contains(ip, ":") {
		ip = "[" + ip + "]"
	}
	target := "pssl:" + strconv.Itoa(int(status.GetPort())+port) + ":" + ip
	file, schema := filepath.Join(s.cfg.Dir, name+"-listener.db"), filepath.Join(s.cfg.Dir, "listener.ovsschema")
	return ovn.Daemon{
		Dir: s.cfg.Dir, Name: name, Program: "ovsdb-server", Revision: status.GetEpoch() + " " + target,
		Args: slices.Concat(s.credentials(ca).Args(), []string{"--remote=db:Listener,Root,remotes", file}, args),
		Prepare: func(ctx context.Context) error {
			transaction, _ := json.Marshal([]any{ // strings and numbers are always encoded
				"Listener",
				ovn.Row{"op": "insert", "table": "Remote", "uuid-name": "r", "row": ovn.Row{"target": target, "role": role, "inactivity_probe": inactivityProbe}},
				ovn.Row{"op": "insert", "table": "Root", "row": ovn.Row{"remotes": []string{"named-uuid", "r"}}},
			})
			_ = os.Remove(file)
			return errors.Join(os.WriteFile(schema, []byte(listenerSchema), 0o600),
				s.run(ctx, "ovsdb-tool", "create", file, schema), s.run(ctx, "ovsdb-tool", "transact", file, string(transaction)))
		},
	}
}

func (s *Service) databaseServer(db database) ovn.Daemon {
	return s.server(db.name, serversCA, "", db.clientPort, "--remote=punix:"+s.socket(db), s.file(db))
}

// relay serves the southbound database to nodes. It is a separate process because an ovsdb-server
// trusts the same CA on all of its ports, which would let a node join the cluster. A restart closes
// the connections that a replaced CA has admitted.
func (s *Service) relay() ovn.Daemon {
	d := s.server("relay", nodesCA, "ovn-controller", relayPort, "relay:"+southbound.title+":unix:"+s.socket(southbound))
	d.Revision += " " + s.local.GetStatus().GetAuthority()
	return d
}

// northd runs on every member. A lock in the southbound database makes one of them active.
func (s *Service) northd() ovn.Daemon {
	status := s.local.GetStatus()
	return ovn.Daemon{
		Dir: s.cfg.Dir, Name: "northd", Program: "ovn-northd", Revision: status.GetEpoch(),
		Args: append(s.credentials(serversCA).Args(),
			"--ovnnb-db="+strings.Join(addresses(status, northbound.clientPort), ","),
			"--ovnsb-db="+strings.Join(addresses(status, southbound.clientPort), ",")),
	}
}

// supervise starts and stops the daemons to match the configuration. The caller holds s.mu.
func (s *Service) supervise(ctx context.Context) error {
	before := s.observe()
	if s.steady.Skip(before) {
		return nil
	}
	err := s.ensureAll(ctx)
	if err == nil && before == s.observe() { // a daemon that was just started may exit again
		s.steady.Settled()
	}
	return err
}

// observation holds the inputs of ensureAll that are cheap to read.
type observation struct {
	local *berthv1.SyncOVNRequest // replaced at each change
	files [2]bool
	pids  [4]int
}

func (s *Service) observe() observation {
	return observation{
		local: s.local, files: [...]bool{s.has(northbound), s.has(southbound)},
		pids: [...]int{s.databaseServer(northbound).PID(), s.databaseServer(southbound).PID(), s.northd().PID(), s.relay().PID()},
	}
}

func (s *Service) ensureAll(ctx context.Context) error {
	ensure := func(wanted bool, d ovn.Daemon) error {
		if !wanted {
			return d.Stop()
		}
		return d.Ensure(ctx, &s.supervisor)
	}
	errs, status := []error{s.renew()}, s.local.GetStatus()
	if err := ovn.Central.Check(); err != nil {
		return err
	}
	for _, db := range databases {
		d := s.databaseServer(db)
		err := ensure(s.has(db), d)
		if ovn.Failed(err) && ovn.Failed(s.run(ctx, "ovsdb-tool", "check-cluster", s.file(db))) {
			s.cfg.Log.Warn("an OVN database is corrupt; replacing it", "file", s.file(db), "error", err)
			err = os.Rename(s.file(db), s.file(db)+".corrupt")
		}
		errs = append(errs, err)
	}
	return errors.Join(append(errs,
		ensure(status.GetMembers()[s.cfg.ServerID] != "", s.northd()),
		ensure(len(status.GetSouthbound()) > 0 && s.has(southbound), s.relay()))...)
}

// discard stops a database and deletes this server's copy.
func (s *Service) discard(db database) error {
	if err := s.databaseServer(db).Stop(); err != nil {
		return err
	}
	return os.RemoveAll(s.file(db))
}

// discardAll stops all daemons and deletes both databases. The relay stops first, so that nodes keep
// the flows that they have.
func (s *Service) discardAll() error {
	return errors.Join(s.relay().Stop(), s.northd().Stop(), s.discard(southbound), s.discard(northbound))
}
