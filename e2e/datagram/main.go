// Command datagram tests paths with UDP datagrams, for the scripts of the end-to-end tests.
//
//	datagram serve NAME PORT...      answers each datagram with NAME, padded to the same size
//	datagram send HOST:PORT SIZE...  sends each size in a new flow, and prints the answers
//	datagram flow HOST:PORT SIZE...  does the same from one fixed port
//
// A datagram is sent a few times, because an ICMP error may first have to teach either side the path's MTU.
// List the sizes in ascending order, so that the error for one does not hide the loss of a smaller one.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"time"
)

const attempts, flowPort, maxSize = 6, 5555, 1 << 16

func main() {
	var err error
	switch args := os.Args[1:]; {
	case len(args) < 3:
		err = errors.New("usage: datagram serve NAME PORT... | send HOST:PORT SIZE... | flow HOST:PORT SIZE")
	case args[0] == "serve":
		errs := make(chan error)
		for _, port := range args[2:] {
			go func() { errs <- serve(args[1], port) }()
		}
		err = <-errs
	default:
		var from net.UDPAddr
		if args[0] == "flow" {
			from.Port = flowPort
		}
		for _, size := range args[2:] {
			err = errors.Join(err, send(&from, args[1], size))
		}
	}
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("all arrived")
}

func serve(name, port string) error {
	c, err := net.ListenPacket("udp", ":"+port)
	if err != nil {
		return err
	}
	defer c.Close()
	buf := make([]byte, maxSize)
	for {
		size, client, err := c.ReadFrom(buf)
		if err != nil {
			return err
		}
		_, _ = c.WriteTo(fmt.Appendf(nil, "%-*s", size, name), client) // the client reports the loss
	}
}

func send(from net.Addr, to, sizeText string) error {
	size, err := strconv.Atoi(sizeText)
	if err != nil {
		return err
	}
	c, err := (&net.Dialer{LocalAddr: from}).Dial("udp", to)
	if err != nil {
		return err
	}
	defer c.Close()
	buf := make([]byte, maxSize)
	for range attempts {
		_ = c.SetDeadline(time.Now().Add(time.Second))
		_, _ = c.Write(make([]byte, size)) // it may return the ICMP error for the previous one
		if n, err := c.Read(buf); err == nil && n >= size {
			fmt.Printf("%d bytes: %s\n", size, bytes.TrimSpace(buf[:n]))
			return nil
		}
	}
	return fmt.Errorf("no answer from %s to %d bytes", to, size)
}
