// An echo node that knows nothing about Ensemble. It keeps sending itself probes, which contain
// everything that differs between two native runs and must repeat in a simulation.
package main

import (
	"bufio"
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"math/rand"
	"os"
	"time"
)

type body = map[string]any

func send(from, to string, fields body) {
	json.NewEncoder(os.Stdout).Encode(body{"src": from, "dest": to, "body": fields})
}

// countStart adds a mark to the node's file, and returns how often the node has started.
func countStart(name string) int {
	marks, _ := os.ReadFile(name + ".starts") // The file is missing at the first start.
	if err := os.WriteFile(name+".starts", append(marks, '.'), 0o644); err != nil {
		panic(err)
	}
	return len(marks) + 1
}

func probe(name string, starts int) {
	delay := time.Duration(rand.Intn(100_000)) * time.Microsecond
	timeout, cancel := context.WithTimeout(context.Background(), delay)
	defer cancel()
	<-timeout.Done()

	order := ""
	for key := range map[string]bool{"a": true, "b": true, "c": true, "d": true, "e": true} {
		order += key
	}
	choice := "first"
	select {
	case <-timeout.Done():
	case <-timeout.Done():
		choice = "second"
	}
	secret := make([]byte, 8)
	cryptorand.Read(secret)
	ms := time.Since(time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)).Milliseconds()
	noise := []any{starts, order, choice, secret, time.Now().Nanosecond()}
	send(name, name, body{"type": "probe", "ms": ms, "draw": rand.Int63n(1 << 50), "noise": noise})
}

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var request struct {
			Src, Dest string
			Body      body
		}
		if err := json.Unmarshal(lines.Bytes(), &request); err != nil {
			panic(err)
		}
		name, id := request.Dest, request.Body["msg_id"]
		switch request.Body["type"] {
		case "init":
			starts := countStart(name)
			send(name, request.Src, body{"type": "init_ok", "in_reply_to": id})
			go func() {
				for range time.Tick(200 * time.Millisecond) {
					go probe(name, starts)
				}
			}()
		case "echo":
			response := body{"type": "echo_ok", "in_reply_to": id, "echo": request.Body["echo"]}
			go send(name, request.Src, response)
		}
	}
}
