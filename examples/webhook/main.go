// Command webhook is an example admission webhook. It requires every job to name its owner.
//
//	go run ./examples/webhook &
//	berth apply -f examples/webhook/webhook.hcl
//	berth job plan examples/batch.hcl
package main

import (
	"encoding/json"
	"flag"
	"log"
	"net/http"
	"time"
)

type request struct {
	Job struct {
		Meta map[string]string `json:"meta"`
	} `json:"job"`
}

type response struct {
	Allowed bool   `json:"allowed"`
	Reason  string `json:"reason,omitempty"`
	Field   string `json:"field,omitempty"`
	Remedy  string `json:"remedy,omitempty"`
}

func admit(w http.ResponseWriter, r *http.Request) {
	var q request
	if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	verdict := response{Allowed: true}
	if q.Job.Meta["owner"] == "" {
		verdict = response{Reason: "the job has no owner", Field: "job.meta", Remedy: `add meta { owner = "TEAM" }`}
	}
	_ = json.NewEncoder(w).Encode(verdict)
}

func main() {
	address := flag.String("listen", "127.0.0.1:7470", "`address` to listen on")
	flag.Parse()
	server := &http.Server{Addr: *address, Handler: http.HandlerFunc(admit), ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}
