// Checks with Porcupine whether a history is linearizable. Reads the history from standard input
// (see history.ts), and prints the result for each key: Ok, Illegal, or Unknown after a timeout.
package main

import (
	"encoding/json"
	"log"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const timeoutPerKey = time.Minute

func main() {
	var calls []call
	if err := json.NewDecoder(os.Stdin).Decode(&calls); err != nil {
		log.Fatal(err)
	}
	byKey := map[string][]porcupine.Operation{}
	for _, c := range calls {
		operation := porcupine.Operation{Input: c, Call: c.SentMicros, Return: c.AnsweredMicros}
		// The call stays open. It may take effect at any later time, or after all others: never.
		if c.Result == nil {
			operation.Return = math.MaxInt64
		}
		byKey[c.Key] = append(byKey[c.Key], operation)
	}
	results := map[string]porcupine.CheckResult{}
	for key, operations := range byKey {
		results[key] = porcupine.CheckOperationsTimeout(model, operations, timeoutPerKey)
	}
	if err := json.NewEncoder(os.Stdout).Encode(results); err != nil {
		log.Fatal(err)
	}
}
