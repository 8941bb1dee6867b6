package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"dht/client"
	"dht/events"
)

// A shop places an order, and a worker cancels it when its hold has expired. Work is due while the keys say so, and a
// commit does it exactly once, however many workers try.
func ExampleClient_Commit() {
	c, err := client.Connect(client.Options{Servers: []string{os.Getenv("NATS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	book, stockKey := []byte("book"), []byte("stock/book")
	stock, err := c.Put(ctx, stockKey, []byte("1"))
	if err != nil {
		log.Fatal(err)
	}

	// Two customers have seen the last book in stock. Only one gets it.
	for _, id := range []string{"1", "2"} {
		err := c.Commit(ctx,
			client.PutEntry([]byte("order/"+id), []byte("unpaid"), client.IfAbsent()),
			client.AddEntry(stockKey, -1, client.IfVersion(stock.Version)),
			client.PutEntry([]byte("open/order/"+id), book),
			client.PutEntry([]byte("open/hold/"+id), book, client.TTL(100*time.Millisecond)),
		)
		var failed *client.ConditionError
		switch {
		case errors.As(err, &failed):
			fmt.Printf("order %s: %s has changed\n", id, failed.Key)
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Printf("order %s: placed\n", id)
		}
	}

	open, err := c.Mirror(ctx, []byte("open/"))
	if err != nil {
		log.Fatal(err)
	}
	defer open.Close()

	// A timer, unlike Mirror.Updates, also retries a failed commit while no key changes.
	for range time.Tick(100 * time.Millisecond) {
		cancelUnpaid(ctx, c, open)

		order, err := c.Get(ctx, []byte("order/1"))
		if err != nil {
			log.Fatal(err)
		}
		if string(order.Value) == "cancelled" {
			break // a service would go on
		}
	}

	left, err := c.Get(ctx, stockKey)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("order 1: cancelled, %s in stock\n", left.Value)
	// Output:
	// order 1: placed
	// order 2: stock/book has changed
	// order 1: cancelled, 1 in stock
}

// cancelUnpaid cancels each open order that has no hold, and returns its item to the stock.
func cancelUnpaid(ctx context.Context, c *client.Client, open *client.Mirror) {
	for key := range open.All() {
		id, isOrder := bytes.CutPrefix(key, []byte("open/order/"))
		holdKey := []byte("open/hold/" + string(id))
		order, isOpen := open.Item(key)
		_, held := open.Get(holdKey)
		if !isOrder || !isOpen || held {
			continue
		}

		// The mirror may be out of date, so the commit repeats the conditions.
		err := c.Commit(ctx,
			client.DeleteEntry(key, client.IfVersion(order.Version)),
			client.CheckEntry(holdKey, client.IfAbsent()),
			client.PutEntry([]byte("order/"+string(id)), []byte("cancelled")),
			client.AddEntry([]byte("stock/"+string(order.Value)), 1),
		)
		if err != nil && !errors.Is(err, events.ErrConditionFailed) {
			log.Print(err)
		}
	}
}
