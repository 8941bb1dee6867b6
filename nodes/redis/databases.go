package redis

import (
	"dht/nodes/redis/command"
	"dht/nodes/redis/database"
	"dht/nodes/tcp/resp"
)

// resolveCall returns the call for a command that a client or a script has sent in database db. This is the one place
// where names become keys: permissions, placement, transactions, delegation and tracking see only the result.
func resolveCall(cmd *handler, args [][]byte, db database.Number) call {
	c := newCall(cmd, args, nil)
	c.db = db
	if db != 0 {
		c.Args = cmd.keys.Map(args, db.Key)
	}
	if cmd.name == "COPY" {
		destination := copyDestination(args[3:], db).Key(args[2])
		c.Args = append([][]byte{c.Args[0], c.Args[1], destination}, args[3:]...)
	}
	return c
}

// copyDestination returns the database that the options of COPY name, or else db. The command validates them.
func copyDestination(options [][]byte, db database.Number) database.Number {
	for i := 1; i < len(options); i++ {
		if n, ok := database.Parse(options[i]); ok && resp.Is(options[i-1], "DB") {
			db = n
		}
	}
	return db
}

// nextDatabase returns the database of the client's next command. Within MULTI that follows the queued SELECTs.
func (s *session) nextDatabase() database.Number {
	if s.transaction != nil {
		return s.transaction.database
	}
	return s.database
}

// selectDatabase stores the database that the SELECT call c names in selected.
func (s *session) selectDatabase(c *call, selected *database.Number) error {
	db, err := command.ParseDatabase(c.Args[1])
	if err != nil {
		return err
	}
	if err := s.trackDatabase(db); err != nil {
		return err
	}
	*selected = db
	return nil
}

func beginSelect(s *session, c *call) error { return s.selectDatabase(c, &s.database) }
