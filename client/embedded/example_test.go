package embedded_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"dht/client/embedded"
	"dht/configs"
)

func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "dht")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	node, err := embedded.Start(ctx, embedded.Options{Config: &configs.Config{
		Name:  "app",
		Nodes: []configs.Node{{Name: "only", Rule: "otherwise", Bus: "127.0.0.1:0", Data: dir}},
	}})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	if _, err := node.Client().Put(ctx, []byte("greeting"), []byte("hello")); err != nil {
		log.Fatal(err)
	}
	got, err := node.Client().Get(ctx, []byte("greeting"))
	fmt.Println(string(got.Value), err)
	// Output: hello <nil>
}

// A node of a larger cluster runs until the program stops or the node fails.
func ExampleStart_clusterFile() {
	ctx := context.Background()
	node, err := embedded.Start(ctx, embedded.Options{File: "home/cluster.toml", Node: "linux"})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	select {
	case <-ctx.Done():
	case err := <-node.Failed():
		log.Print("the node has failed: ", err)
	}
}
