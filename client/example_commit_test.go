package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"dht/client"
)

// A shop places an order, takes the item from its stock and logs that, all or not at all.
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
			client.LogEntry([]byte("sold/"), book),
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
	// Output:
	// order 1: placed
	// order 2: stock/book has changed
}
