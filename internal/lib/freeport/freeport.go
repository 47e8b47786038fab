// Package freeport finds loopback addresses for benchmarks and tests that bind them later, or in another process.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync/atomic"
)

// The ports are below the ephemeral range and the agents' dynamic ports. A port from the ephemeral range
// could become the source port of any connection before it is bound.
const first, count = 10_000, 10_000

var (
	// start makes it unlikely that two processes try the same ports.
	start = rand.Uint32N(count)
	tried atomic.Uint32
)

// Addresses returns n addresses that are free for TCP and UDP. They repeat only after the whole range is used.
func Addresses(n int) ([]string, error) {
	var addresses []string
	for attempts := 0; len(addresses) < n; attempts++ {
		address := fmt.Sprint("127.0.0.1:", first+(start+tried.Add(1))%count)
		if err := probe(address); err == nil {
			addresses = append(addresses, address)
		} else if attempts >= count {
			return nil, fmt.Errorf("finding a free loopback port: %w", err)
		}
	}
	return addresses, nil
}

func probe(address string) error {
	stream, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	packets, err := net.ListenPacket("udp", address)
	if err == nil {
		err = packets.Close()
	}
	return errors.Join(err, stream.Close())
}
