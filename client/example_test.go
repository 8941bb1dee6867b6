package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"dht/client"
	"dht/events"
)

func Example() {
	c, err := client.Connect(client.Options{Servers: []string{os.Getenv("NATS_URL")}}) // such as nats://127.0.0.1:4222
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx := context.Background()
	put, err := c.Put(ctx, []byte("greeting"), []byte("hello"), client.TTL(time.Hour))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(put.Status, "on", put.Node)

	got, err := c.Get(ctx, []byte("greeting"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s\n", got.Value)
	// Output:
	// stored on android
	// hello
}

func ExampleConnect_users() {
	authority, err := os.ReadFile("home/tls/ca.pem")
	if err != nil {
		log.Fatal(err)
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(authority)
	c, err := client.Connect(client.Options{
		Servers:  []string{"nats://10.0.0.5:4222", "nats://10.0.0.6:4222"},
		TLS:      &tls.Config{RootCAs: trusted},
		User:     "alice",
		Password: os.Getenv("NATS_PASSWORD"),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
}

func ExampleClient_Watch() {
	c, err := client.Connect(client.Options{Servers: []string{os.Getenv("NATS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	changes, err := c.Watch(ctx, []byte("user/"))
	if err != nil {
		log.Fatal(err)
	}
	if _, err := c.Put(ctx, []byte("user/ada"), []byte("Ada Lovelace")); err != nil {
		log.Fatal(err)
	}
	if _, err := c.Delete(ctx, []byte("user/ada")); err != nil {
		log.Fatal(err)
	}
	for change, err := range changes {
		var lost *client.LostError
		switch {
		case errors.As(err, &lost):
			fmt.Println(lost)
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Printf("%s %s on %s\n", change.Type, change.Key, change.Node)
		}
		if change.Type == events.EventDelete {
			return
		}
	}
	// Output:
	// put user/ada on linux
	// delete user/ada on linux
}

// Update writes only if the key still has the version that the caller has read.
func ExampleClient_Update() {
	c, err := client.Connect(client.Options{Servers: []string{os.Getenv("NATS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx, key := context.Background(), []byte("leader")
	created, err := c.Create(ctx, key, []byte("linux"))
	if err != nil {
		log.Fatal(err)
	}
	if _, err = c.Create(ctx, key, []byte("mac")); errors.Is(err, events.ErrConditionFailed) {
		fmt.Println("it is there already")
	}
	if _, err = c.Update(ctx, key, []byte("android"), created.Version); err != nil {
		log.Fatal(err)
	}
	stale, err := c.Update(ctx, key, []byte("mac"), created.Version)
	if errors.Is(err, events.ErrConditionFailed) {
		fmt.Println("somebody else was faster:", stale.Before != created.Version)
	}
	// Output:
	// it is there already
	// somebody else was faster: true
}

func ExampleClient_Add() {
	c, err := client.Connect(client.Options{Servers: []string{os.Getenv("NATS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	for _, n := range []int64{1, 41, -2} {
		sum, _, err := c.Add(context.Background(), []byte("visits"), n)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(sum)
	}
	// Output:
	// 1
	// 42
	// 40
}

func ExampleClient_GetMany() {
	c, err := client.Connect(client.Options{Servers: []string{os.Getenv("NATS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx := context.Background()
	for _, put := range c.PutMany(ctx, []client.Item{
		{Key: []byte("red"), Value: []byte("#f00")}, {Key: []byte("blue"), Value: []byte("#00f")}}) {
		if put.Err != nil {
			log.Fatal(put.Err)
		}
	}
	for _, got := range c.GetMany(ctx, [][]byte{[]byte("red"), []byte("green"), []byte("blue")}) {
		fmt.Printf("%s %s %v\n", got.Key, got.Value, errors.Is(got.Err, events.ErrNotFound))
	}
	// Output:
	// red #f00 false
	// green  true
	// blue #00f false
}

// A service keeps its configuration under a prefix, and applies it again whenever it changes.
func ExampleClient_Mirror() {
	c, err := client.Connect(client.Options{Servers: []string{os.Getenv("NATS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	if _, err := c.Put(ctx, []byte("config/greeting"), []byte("hello")); err != nil {
		log.Fatal(err)
	}

	config, err := c.Mirror(ctx, []byte("config/"))
	if err != nil {
		log.Fatal(err)
	}
	defer config.Close()
	for current := range config.Updates(ctx) {
		greeting, _ := config.Get([]byte("config/greeting"))
		fmt.Printf("greeting %s, current: %v\n", greeting, current)
		if current {
			break // a service would go on
		}
	}
	// Output: greeting hello, current: true
}

func ExampleClient_Lock() {
	c, err := client.Connect(client.Options{Servers: []string{os.Getenv("NATS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx := context.Background()
	lock, err := c.Lock(ctx, []byte("locks/report"), client.LockOptions{TTL: 30 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Unlock(ctx)
	_, err = c.Put(lock.Context(), []byte("report"), []byte("done"))
	fmt.Println(err)
	// Output: <nil>
}

func ExampleClient_Work() {
	c, err := client.Connect(client.Options{Servers: []string{os.Getenv("NATS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	send := func(context.Context, []byte) error {
		stop() // a service would go on
		return nil
	}

	err = c.Commit(ctx, client.PutEntry([]byte("mail/7"), []byte(`{"due":0,"to":"ann"}`)))
	if err != nil {
		log.Fatal(err)
	}

	handle := func(ctx context.Context, j client.Job) ([]client.Entry, error) {
		return []client.Entry{client.LogEntry([]byte("sent/"), j.Key)}, send(ctx, j.Value)
	}
	err = c.Work(ctx, []byte("mail/"), client.WorkOptions{}, handle)
	if err != nil {
		log.Fatal(err)
	}

	ctx, stop = context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	for entry, err := range c.Log(ctx, client.Position{Log: "sent/"}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(entry.Number, string(entry.Value))
		stop()
	}
	// Output: 1 mail/7
}
