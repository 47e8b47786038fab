// Command latency is the service and the client of hack/bench-best-effort.
//
//	latency serve ADDRESS            answers each request after a fixed amount of computation
//	latency load ADDRESS DURATION    sends requests and prints each latency in microseconds
//
// The client sends at a fixed rate whatever the latency, so a stall delays many requests.
package main

import (
	"bufio"
	"crypto/sha512"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"sync"
	"time"
)

const (
	interval = 4 * time.Millisecond
	// workBytes takes about half a millisecond to hash.
	workBytes = 256 << 10
	warmup    = 50 // requests
)

func main() {
	switch args := os.Args[1:]; {
	case len(args) == 2 && args[0] == "serve":
		data := make([]byte, workBytes)
		hash := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, "%x\n", sha512.Sum512(data)) }
		log.Fatal((&http.Server{Addr: args[1], Handler: http.HandlerFunc(hash), ReadHeaderTimeout: time.Minute}).ListenAndServe())
	case len(args) == 3 && args[0] == "load":
		duration, err := time.ParseDuration(args[2])
		if err == nil {
			err = load("http://"+args[1], duration)
		}
		if err != nil {
			log.Fatal(err)
		}
	default:
		log.Fatal("usage: latency serve ADDRESS | latency load ADDRESS DURATION")
	}
}

func load(url string, duration time.Duration) error {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256}, Timeout: time.Minute}
	latencies := make([]time.Duration, warmup+int(duration/interval))
	var wg sync.WaitGroup
	start := time.Now()
	for i := range latencies {
		time.Sleep(time.Until(start.Add(time.Duration(i) * interval)))
		sent := time.Now()
		wg.Go(func() {
			if err := get(client, url); err != nil {
				log.Fatal(err)
			}
			latencies[i] = time.Since(sent)
		})
	}
	wg.Wait()
	out := bufio.NewWriter(os.Stdout)
	for _, l := range latencies[warmup:] {
		fmt.Fprintln(out, l.Microseconds())
	}
	return out.Flush()
}

func get(client *http.Client, url string) error {
	response, err := client.Get(url) //nolint:noctx // the client has a timeout
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return err
}
