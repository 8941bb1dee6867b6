//go:build unix

package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

const (
	bankAccounts   = 12 // few enough that transfers conflict
	openingBalance = 1000
)

// movedRules replaces defaultRules. All nodes stay members, because one that is removed while it is down cannot return.
var movedRules = []string{"otherwise", "md5 % 2 == 1", "sha1 % 3 == 1", "otherwise weight 3", "sha256 % 4 in 1..2"}

// Clients transfer money by Client.Commit, MULTI and scripts, while nodes are killed and keys move. Each transfer also
// creates a receipt. Other transfers are undone. Every MGET of the accounts has the exact sum, and so has every dump by
// a reader. The receipts explain the replies and the final balances.
func TestBank_UnderKillsAndMoves(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	for _, copies := range []int{1, 3} {
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) {
			t.Parallel()
			b := openBank(t, copies)
			owners := b.owners()

			b.runUnderFaults()
			b.awaitRecovery()

			b.checkReceipts()
			if slices.Equal(owners, b.owners()) {
				t.Error("no account has moved, so the test proves nothing about moves")
			}
		})
	}
}

// bank is a set of accounts in a cluster, and the record of the transfers between them.
type bank struct {
	*cluster
	reader   *client.Client
	accounts []string

	commits, multis, scripts, audits atomic.Int64 // those that succeeded
	dumps, undoAttempts              atomic.Int64 // likewise
	undone, refusedUndos             atomic.Int64 // the outcomes of those attempts
	conflicts                        atomic.Int64 // commits whose condition did not hold
	failures                         atomic.Int64 // of any client, except conflicts

	mu        sync.Mutex
	transfers []transfer
}

// transfer is one attempt to move money. It is never repeated.
type transfer struct {
	receipt  string // a key, which is created with the transfer
	from, to int
	amount   int64
	err      error // wraps [events.ErrUnknown] if the transfer may have been applied
}

func openBank(t *testing.T, copies int) *bank {
	b := &bank{cluster: &cluster{t: t, program: "dht", dir: t.TempDir(), first: needs.Ports(t, ports), isSecured: true}}
	b.bootstrap(copies, defaultRules, movedRules)
	b.reader = b.client()
	for i := range bankAccounts {
		b.accounts = append(b.accounts, fmt.Sprint("account:", i))
	}
	all := slices.Concat(b.accounts, undoAccounts)
	b.forEachKey(len(all), func(_ []byte, i int) error {
		_, err := b.reader.Put(t.Context(), []byte(all[i]), text(openingBalance))
		return err
	})
	return b
}

// owners returns the current owners of all accounts.
func (b *bank) owners() (names []string) {
	m, err := b.client().Map(b.t.Context())
	if err != nil {
		b.t.Fatal(err)
	}
	for _, account := range b.accounts {
		names = append(names, m.Names(m.Owners([]byte(account), nil))...)
	}
	return names
}

// runUnderFaults runs the clients, changes the map, and kills three nodes in turn.
func (b *bank) runUnderFaults() {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(b.t.Context())
	defer stop()

	repeat := func(succeeded *atomic.Int64, do func() error) {
		running.Go(func() {
			for ctx.Err() == nil {
				switch err := do(); {
				case err == nil:
					succeeded.Add(1)
				case errors.Is(err, events.ErrConditionFailed):
					b.conflicts.Add(1)
				default:
					b.failures.Add(1)
					pause(ctx, pollInterval)
				}
			}
		})
	}
	for i := range nodes { // so that every kill hits a node that serves commits
		cl := b.client(i)
		repeat(&b.commits, func() error { return b.transferByCommit(cl) })
	}
	repeat(&b.multis, b.transferByMulti)
	repeat(&b.scripts, b.transferByScript)
	repeat(&b.audits, b.audit)
	repeat(&b.undoAttempts, b.undoTransfer)

	o := b.addUser("backup", "reader").options()
	for i := range nodes {
		o.Servers = append(o.Servers, "nats://"+b.addr(bus, i, i))
	}
	backup := b.connect(func(context.Context) (*client.Client, error) { return client.Connect(o) })
	repeat(&b.dumps, func() error { return b.auditDump(backup) })

	victims := rand.Perm(nodes)
	b.awaitProgress()
	b.crash(victims[0])

	var applying sync.WaitGroup
	defer applying.Wait()
	applying.Go(b.applyMovedRules)
	b.awaitNewMap(victims[1])
	b.crash(victims[1])
	b.crash(victims[2])
	applying.Wait()
	b.awaitProgress()
	needs.Until(b.t, "undos succeed, and others are refused", func() bool {
		return b.undone.Load() > 0 && b.refusedUndos.Load() > 0
	})
}

// awaitProgress waits until every kind of client has succeeded several more times.
func (b *bank) awaitProgress() {
	b.t.Helper()
	commits, multis, scripts, audits := b.commits.Load(), b.multis.Load(), b.scripts.Load(), b.audits.Load()
	dumps, undos := b.dumps.Load(), b.undoAttempts.Load()
	needs.Until(b.t, "commits succeed", func() bool { return b.commits.Load() >= commits+25 })
	needs.Until(b.t, "MULTIs succeed", func() bool { return b.multis.Load() >= multis+5 })
	needs.Until(b.t, "scripts succeed", func() bool { return b.scripts.Load() >= scripts+5 })
	needs.Until(b.t, "audits succeed", func() bool { return b.audits.Load() >= audits+5 })
	needs.Until(b.t, "dumps succeed", func() bool { return b.dumps.Load() > dumps })
	needs.Until(b.t, "undos succeed", func() bool { return b.undoAttempts.Load() > undos })
}

// crash kills node i, restarts it once clients have noticed, and waits until they succeed again.
func (b *bank) crash(i int) {
	b.t.Helper()
	b.stop(i, syscall.SIGKILL)
	failures := b.failures.Load()
	needs.Until(b.t, "requests fail", func() bool { return b.failures.Load() >= failures+5 })
	b.start(i)
	b.awaitReady(i)
	b.awaitProgress()
}

// applyMovedRules changes the map, and waits until the keys have moved.
func (b *bank) applyMovedRules() {
	var output string
	var err error
	if !eventually(b.t, startTimeout, func(context.Context) bool {
		_, output, err = b.dht("apply", "--yes", b.file(0, 2))
		return err == nil
	}) {
		b.t.Errorf("dht apply: %v: %s", err, output)
	}
}

// awaitNewMap waits until node i has adopted the second map.
func (b *bank) awaitNewMap(i int) {
	b.t.Helper()
	needs.Until(b.t, "the node adopts the new map", func() bool {
		list, err := b.reader.Status(b.t.Context())
		return err == nil && list[i].Info.Cluster.Epoch > 1
	})
}

// attempt calls send with a random transfer, and records the outcome.
func (b *bank) attempt(method string, from, to int, send func(transfer) error) error {
	tr := transfer{
		receipt: fmt.Sprint("receipt:", method, ":", rand.Uint64()),
		from:    from,
		to:      to,
		amount:  1 + rand.Int64N(9),
	}
	tr.err = send(tr)

	b.mu.Lock()
	defer b.mu.Unlock()
	b.transfers = append(b.transfers, tr)
	return tr.err
}

func pickAccounts() (from, to int) {
	order := rand.Perm(bankAccounts)
	return order[0], order[1]
}

func (b *bank) transferByCommit(cl *client.Client) error {
	ctx := b.t.Context()
	from, to := pickAccounts()
	payer, err := cl.Get(ctx, []byte(b.accounts[from]))
	if err != nil {
		return err
	}
	payee, err := cl.Get(ctx, []byte(b.accounts[to]))
	if err != nil {
		return err
	}

	return b.attempt("commit", from, to, func(tr transfer) error {
		return cl.Commit(ctx,
			client.PutEntry(payer.Key, text(number(payer.Value)-tr.amount), client.IfVersion(payer.Version)),
			client.PutEntry(payee.Key, text(number(payee.Value)+tr.amount), client.IfVersion(payee.Version)),
			client.PutEntry([]byte(tr.receipt), text(tr.amount), client.IfAbsent()),
		)
	})
}

func (b *bank) transferByMulti() error {
	from, to := pickAccounts()
	return b.attempt("multi", from, to, func(tr transfer) error {
		amount := fmt.Sprint(tr.amount)
		_, err := b.redis(
			[]string{"MULTI"},
			[]string{"DECRBY", b.accounts[from], amount},
			[]string{"INCRBY", b.accounts[to], amount},
			[]string{"SET", tr.receipt, amount},
			[]string{"EXEC"},
		)
		return err
	})
}

func (b *bank) transferByScript() error {
	const script = `redis.call('DECRBY', KEYS[1], ARGV[1])
		redis.call('INCRBY', KEYS[2], ARGV[1])
		return redis.call('SET', KEYS[3], ARGV[1])`
	from, to := pickAccounts()
	return b.attempt("script", from, to, func(tr transfer) error {
		amount := fmt.Sprint(tr.amount)
		_, err := b.redis([]string{"EVAL", script, "3", b.accounts[from], b.accounts[to], tr.receipt, amount})
		return err
	})
}

// redis sends commands through a random node, and returns the values of the last reply.
func (b *bank) redis(commands ...[]string) ([]string, error) {
	i := rand.IntN(nodes)
	conn, err := b.credentials.dial(b.addr(tcp, i, i))
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	replies, err := redistest.Pipeline(conn, commands...)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", events.ErrUnknown, err)
	}
	last := replies[len(replies)-1]
	if last.Err != nil && redistest.IsUnknown("-"+last.Values[0]) {
		return nil, fmt.Errorf("%w: %w", events.ErrUnknown, last.Err)
	}
	return last.Values, last.Err
}

// balances reads accounts with one MGET.
func (b *bank) balances(accounts []string) ([]int64, error) {
	values, err := b.redis(append([]string{"MGET"}, accounts...))
	if err != nil {
		return nil, err
	}
	balances := make([]int64, len(values))
	for i, value := range values {
		balances[i] = number([]byte(value))
	}
	return balances, nil
}

// audit checks the sum of the balances. It returns an error if they cannot be read.
func (b *bank) audit() error {
	balances, err := b.balances(slices.Concat(b.accounts, undoAccounts))
	if err == nil {
		b.checkSum("an MGET", balances)
	}
	return err
}

// checkSum checks the balances of all accounts.
func (b *bank) checkSum(source string, balances []int64) {
	var sum int64
	for _, balance := range balances {
		sum += balance
	}
	want := int64(bankAccounts+len(undoAccounts)) * openingBalance
	if sum != want && !b.t.Failed() { // all later sums may be wrong too
		b.t.Errorf("in %s, the balances %v add up to %d, want %d", source, balances, sum, want)
	}
}

// readBooks returns the balances, and for each transfer whether its receipt exists.
func (b *bank) readBooks() (balances []int64, hasReceipt []bool, err error) {
	balances, err = b.balances(b.accounts)
	if err != nil {
		return nil, nil, err
	}

	var keys [][]byte
	for _, tr := range b.transfers {
		keys = append(keys, []byte(tr.receipt))
	}
	for _, r := range b.reader.GetMany(b.t.Context(), keys) {
		if r.Err != nil && !errors.Is(r.Err, events.ErrNotFound) {
			return nil, nil, r.Err
		}
		hasReceipt = append(hasReceipt, r.Err == nil)
	}

	// A transfer with an unknown outcome may have been applied between the two reads.
	later, err := b.balances(b.accounts)
	if err == nil && !slices.Equal(balances, later) {
		err = fmt.Errorf("the balances changed from %v to %v", balances, later)
	}
	return balances, hasReceipt, err
}

// checkReceipts compares the receipts with the outcomes of the transfers, and with the balances.
func (b *bank) checkReceipts() {
	var balances []int64
	var hasReceipt []bool
	needs.Eventually(b.t, func() (err error) {
		balances, hasReceipt, err = b.readBooks()
		return err
	})

	want := slices.Repeat([]int64{openingBalance}, bankAccounts)
	unknown := 0
	for i, tr := range b.transfers {
		switch {
		case errors.Is(tr.err, events.ErrUnknown):
			unknown++
		case tr.err == nil && !hasReceipt[i]:
			b.t.Errorf("%s is missing, although its transfer was acknowledged", tr.receipt)
		case tr.err != nil && hasReceipt[i]:
			b.t.Errorf("%s exists, although its transfer failed: %v", tr.receipt, tr.err)
		}
		if hasReceipt[i] {
			want[tr.from] -= tr.amount
			want[tr.to] += tr.amount
		}
	}
	if !slices.Equal(balances, want) {
		b.t.Errorf("the balances are %v, but the receipts result in %v", balances, want)
	}

	if b.conflicts.Load() == 0 {
		b.t.Error("no commit failed its condition, so the test proves nothing about conditions")
	}
	b.t.Logf("%d commits, %d MULTIs, %d scripts and %d audits succeeded; %d conflicts; %d unknown outcomes",
		b.commits.Load(), b.multis.Load(), b.scripts.Load(), b.audits.Load(), b.conflicts.Load(), unknown)
	b.t.Logf("%d dumps, %d undos and %d refused ones", b.dumps.Load(), b.undone.Load(), b.refusedUndos.Load())
}
