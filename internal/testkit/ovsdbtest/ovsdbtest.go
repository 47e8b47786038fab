// Package ovsdbtest serves scripted answers to OVSDB selects, for tests of failures that a real
// ovsdb-server cannot produce on demand.
package ovsdbtest

import (
	"encoding/json"
	"net"
	"sync"
	"testing"
)

// Serve listens on a Unix socket until the test ends. rows returns a table's rows as a JSON array, or
// "" to fail the query.
func Serve(t *testing.T, socket string, rows func(table string) string) {
	t.Helper()
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if err := answer(conn, rows); err != nil {
				t.Error(err)
			}
		}
	})
}

func answer(conn net.Conn, rows func(table string) string) error {
	defer conn.Close()
	var request struct{ Params [2]json.RawMessage }
	if err := json.NewDecoder(conn).Decode(&request); err != nil {
		return err
	}
	var operation struct{ Table string }
	if err := json.Unmarshal(request.Params[1], &operation); err != nil {
		return err
	}
	result := map[string]any{"error": "timed out"}
	if text := rows(operation.Table); text != "" {
		result = map[string]any{"rows": json.RawMessage(text)}
	}
	return json.NewEncoder(conn).Encode(map[string]any{"id": 0, "result": []any{result}})
}
