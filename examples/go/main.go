// This program runs a long job under a lock. Start `fencepost dev`, and then `go run .`.
// To see the reaction to a loss, suspend the program with Ctrl-Z for five seconds.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/report/fencepost"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	// One node or a load balancer needs no further options. The URL can include TLS and a login,
	// as in rediss://app:password@host:7379. For a private CA, set options.TLSConfig.RootCAs.
	options, err := redis.ParseURL(cmp.Or(os.Getenv("FENCEPOST_URL"), "redis://127.0.0.1:7379"))
	if err != nil {
		return err
	}
	client := redis.NewClient(options)
	defer client.Close()
	locks := fencepost.New(client)
	defer locks.Close()

	// The lease is short so that you can watch the job outlast it. Use 30 seconds in production.
	return locks.Do(ctx, "app:report", 3*time.Second, time.Minute, writeReport)
}

func writeReport(ctx context.Context, token int64) error {
	for page := 1; page <= 5; page++ {
		if ctx.Err() != nil {
			fmt.Println("stopping before page", page)
			return ctx.Err()
		}
		// Pass the token with each write, so that your database can reject a former holder.
		fmt.Printf("writing page %d with token %d\n", page, token)
		time.Sleep(time.Second)
	}
	return nil
}
