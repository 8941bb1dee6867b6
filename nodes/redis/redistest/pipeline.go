package redistest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"

	"dht/nodes/tcp/resp"
)

// Reply is a RESP2 reply, with arrays flattened.
type Reply struct {
	Values []string // empty strings stand for nulls
	Err    error    // the last error among the values
}

// Pipeline sends all commands at once over an otherwise unused connection. If the connection fails, Pipeline returns
// the replies that have arrived, and the caller must close it.
func Pipeline(conn net.Conn, commands ...[]string) ([]Reply, error) {
	var out resp.Writer
	for _, command := range commands {
		out.Array(len(command))
		for _, word := range command {
			out.Text(word)
		}
	}

	sent := make(chan error, 1)
	// Write while reading. Otherwise unread replies could fill the socket, and block both sides.
	go func() {
		_, err := conn.Write(out.Buf)
		sent <- err
	}()

	in := bufio.NewReader(conn)
	replies := make([]Reply, len(commands))
	for i := range replies {
		if err := replies[i].read(in); err != nil {
			return replies[:i], fmt.Errorf("read the reply to %s: %w", commands[i][0], err)
		}
	}
	return replies, <-sent
}

// read reads one reply. missing counts the values that are still to come, to which each array adds its elements.
func (r *Reply) read(in *bufio.Reader) error {
	for missing := 1; missing > 0; missing-- {
		line, err := in.ReadString('\n')
		if err != nil {
			return err
		}
		text := strings.TrimSpace(line[1:])
		size, _ := strconv.Atoi(text) // used only where it is a number

		switch {
		case line == "*-1\r\n" || line == "$-1\r\n":
			text = ""
		case line[0] == '*':
			missing += size
			continue
		case line[0] == '$':
			bulk := make([]byte, size+2)
			if _, err := io.ReadFull(in, bulk); err != nil {
				return err
			}
			text = string(bulk[:size])
		case line[0] == '-':
			r.Err = fmt.Errorf("the server replied %s", text)
		}
		r.Values = append(r.Values, text)
	}
	return nil
}
