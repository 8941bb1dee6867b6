//go:build unix

package chaos_test

import (
	"context"
	"errors"
	"math/rand/v2"

	"dht/client"
	"dht/client/restore"
	"dht/events"
)

// This file has the clients of the bank that use history. The undone transfers have accounts of their own, because the
// others change again before any undo.

var undoAccounts = []string{"account:undo:0", "account:undo:1", "account:undo:2"}

// undoTransfer makes a transfer, and undoes it. Half of the time the payee first passes the money on, and the undo must
// then be refused. The audits notice any half.
func (b *bank) undoTransfer() error {
	move := func(ctx context.Context, from, to int) error {
		return b.reader.Commit(ctx,
			client.AddEntry([]byte(undoAccounts[from]), -7), client.AddEntry([]byte(undoAccounts[to]), 7))
	}

	ctx := b.t.Context()
	command := client.WithOperation(ctx, "transfer")
	if err := move(command, 0, 1); err != nil {
		return err
	}
	isPassedOn := rand.IntN(2) == 0
	if isPassedOn {
		if err := move(client.WithOperation(ctx, "payment"), 1, 2); err != nil {
			return err
		}
	}

	op, err := b.findOperation(client.OperationID(command))
	if err != nil {
		return err
	}
	plan, err := restore.Prepare(ctx, b.reader, op.RestoreTo, restore.OperationOptions(*op))
	if err != nil {
		return err
	}
	defer plan.Close()

	result, err := plan.Apply(client.WithOperation(ctx, events.KindUndo), nil)
	switch {
	case result.Restored == 1, result.Restored > 0 && isPassedOn:
		b.t.Errorf("an undo has reverted %d keys; passed on: %v", result.Restored, isPassedOn)
	case result.Restored == 2:
		b.undone.Add(1)
	case plan.Split != nil && len(plan.Split.Changed) > 0:
		b.refusedUndos.Add(1)
		return nil
	}
	return err
}

func (b *bank) findOperation(id string) (*client.Operation, error) {
	search, err := b.reader.SearchMistakes(b.t.Context(), client.RecentOptions{Prefix: []byte("account:undo:")})
	for err == nil && !search.Done {
		err = search.Next()
	}
	if err != nil {
		return nil, err
	}

	if op := search.Find(id); op != nil {
		return op, nil
	}
	return nil, errors.New("the nodes that have answered lack the transfer")
}

// auditDump checks the sum of the balances in a reader's dump. It returns an error if that is not of one moment.
func (b *bank) auditDump(reader *client.Client) error {
	var balances []int64
	var failure error
	for item, err := range reader.Snapshot(b.t.Context(), []byte("account:"), func(cause error) { failure = cause }) {
		if err != nil {
			return err
		}
		balances = append(balances, number(item.Value))
	}

	if failure == nil {
		b.checkSum("a dump", balances)
	}
	return failure
}
