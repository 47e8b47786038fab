// Package flowcontrol holds the gRPC buffer and window sizes of the connections between agents and
// servers, and the codec for the disks that they carry.
//
// The windows are fixed. With gRPC's dynamic windows, each message on an otherwise quiet connection
// triggers a ping that measures the bandwidth, and so doubles the system calls on both sides.
package flowcontrol

import "google.golang.org/grpc"

const (
	// window bounds the unread bytes of a stream. It allows 80 MiB/s at a round-trip time of 50 ms.
	window      = 4 << 20
	agentBuffer = 16 << 10
)

// Server returns the options of a server's gRPC port.
func Server() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.StaticStreamWindowSize(window), grpc.StaticConnWindowSize(window)}
}

// Agent returns the options of an agent's connection.
func Agent() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window),
		grpc.WithReadBufferSize(agentBuffer), grpc.WithWriteBufferSize(agentBuffer),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(Codec())),
	}
}
