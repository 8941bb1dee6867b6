package configs_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"dht/configs"
	"dht/events"
)

func TestHistory(t *testing.T) {
	const rest = "\nname = 'x'\n[[node]]\nname = 'a'\nrule = 'otherwise'\nbus = '127.0.0.1:1'"
	for text, want := range map[string]time.Duration{"7d": 168 * time.Hour, "90m": 90 * time.Minute, "off": 0, "0": 0} {
		c, err := configs.Parse("x.toml", []byte("history_size = '2MB'\nhistory = '"+text+"'"+rest))
		if err == nil {
			saved, _ := c.Text()
			c, err = configs.Parse("x.toml", saved)
		}
		if err != nil || c.History != want || c.HistorySize != 2e6 {
			t.Errorf("%s: got %+v, %v", text, c, err)
		}
	}
	if _, err := configs.Parse("x.toml", []byte(rest+"\nhistory = '7d'")); !strings.Contains(fmt.Sprint(err), "move it") {
		t.Errorf("history below [[node]]: got %v, want a hint to move it", err)
	}
	for _, line := range []string{`history = "7"`, `history = "-1h"`, `history = "1ms"`, `history_size = "1kB"`} {
		_, err := configs.Parse("x.toml", []byte(line+rest))
		if !errors.Is(err, events.ErrConfig) || !strings.Contains(err.Error(), line+": write") {
			t.Errorf("%s: got %v, want a configuration error with a hint", line, err)
		}
	}
}
