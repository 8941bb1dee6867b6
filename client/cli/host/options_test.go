package host

import (
	"errors"
	"testing"

	"dht/configs"
	"dht/events"
)

// A program that embeds a node passes no flags, so the options need the same guard.
func TestOptions_CheckRedis(t *testing.T) {
	withUsers := &configs.Config{Users: "/users.toml"}
	for _, c := range []struct {
		options Options
		want    error
	}{
		{Options{Config: withUsers, Redis: "localhost:6379"}, nil},
		{Options{Config: withUsers, Redis: "0.0.0.0:6379"}, events.ErrConfig},
		{Options{Config: withUsers, Redis: "0.0.0.0:6379", Insecure: true}, events.ErrConfig},
		{Options{Config: withUsers, Redis: "0.0.0.0:6379", RedisInsecure: true}, nil},
		{Options{Config: &configs.Config{}, Redis: "0.0.0.0:6379", RedisInsecure: true}, events.ErrConfig},
	} {
		if err := c.options.checkRedis(); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v, want %v", c.options, err, c.want)
		}
	}
}
