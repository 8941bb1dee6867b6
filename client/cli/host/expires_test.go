package host_test

import (
	"bytes"
	"errors"
	"net"
	"testing"

	"dht/client"
	"dht/client/dhttest"
	"dht/events"
	"dht/nodes/tcp/resp"
)

// An expiry time in seconds is refused on every path but that of Redis, where PEXPIREAT takes milliseconds as they are.
func TestExpires_InSeconds(t *testing.T) {
	atOneCopyAndThree(t, func(t *testing.T, cluster *dhttest.Cluster) {
		const put = `{"key":"2","value":"new","expires":1800000000}`
		p := plainClientOf(t, cluster.Nodes[0])
		p.want("dht.any.put", `{"key":"2","value":"old"}`, "stored")
		p.want("dht.any.put", put, "400, bad-request")
		p.want("dht.any.update", `{"key":"2","update":"touch","expires":1800000000}`, "400, bad-request")
		p.want("dht.node.n2.put", put, "bad-request")

		c := clientOf(t, cluster)
		key := []byte("2")
		if _, err := c.Put(t.Context(), key, nil, client.ExpireAt(1800000000)); !errors.Is(err, events.ErrBadRequest) {
			t.Errorf("Put() = %v, want ErrBadRequest", err)
		}
		results := c.PutMany(t.Context(), []client.Item{{Key: key, Expires: 1800000000}})
		if err := results[0].Err; !errors.Is(err, events.ErrBadRequest) {
			t.Errorf("PutMany() = %v, want ErrBadRequest", err)
		}
		p.want("dht.any.get", `{"key":"2"}`, "found old")

		conn, err := net.Dial("tcp", cluster.Nodes[0].Redis) // it forwards the key to n2
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for _, command := range []string{"PEXPIREAT 2 1800000000", "SET 2 new PXAT 1800000000"} {
			if reply, err := resp.Once(conn, bytes.Fields([]byte(command))...); err != nil || reply.Kind == '-' {
				t.Errorf("%s: got %q, %v", command, reply.Text, err)
			}
			p.want("dht.any.get", `{"key":"2"}`, "absent")
			p.want("dht.any.put", `{"key":"2","value":"old"}`, "stored")
		}
	})
}
