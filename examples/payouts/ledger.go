package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/quorumlock/quorumlock/fencing"
)

// The buckets of the file.
var (
	invoicesBucket = []byte("invoices") // invoice number: invoice
	// A ledger of your own should refuse a second payment of an invoice. Here that would hide what this program is about,
	// since most writes that a lock protects (an order to a bank, a line in a file, a call to another service) have
	// nothing of the kind. Every payment that is written stays to be counted.
	paymentsBucket = []byte("payments") // invoice number: a bucket of its payments
	refusalsBucket = []byte("refusals") // payments that were refused
	tokensBucket   = []byte("tokens")   // lock: the newest token admitted
)

// A ledger is the bbolt file that all workers write to. Only one process at a time can have it open to write, so each
// opens it for one transaction.
type ledger struct {
	path   string
	fenced bool // false: tokens are written down and not checked
}

// A payment is what the ledger keeps of one.
type payment struct {
	Invoice string
	Amount  money
	Token   fencing.Token // of the lock's grant under which it was written
	Worker  uint64
}

// create makes the file, with the invoices and nothing paid.
func (l *ledger) create(ctx context.Context, invoices []invoice) error {
	return l.write(ctx, func(tx *bbolt.Tx) error {
		for _, name := range [][]byte{invoicesBucket, paymentsBucket, refusalsBucket, tokensBucket} {
			if _, err := tx.CreateBucket(name); err != nil {
				return err
			}
		}
		for _, inv := range invoices {
			if err := put(tx.Bucket(invoicesBucket), []byte(inv.Number), inv); err != nil {
				return err
			}
		}
		return nil
	})
}

func (l *ledger) read(ctx context.Context, do func(*bbolt.Tx) error) error {
	return l.open(ctx, true, func(db *bbolt.DB) error { return db.View(do) })
}

func (l *ledger) write(ctx context.Context, do func(*bbolt.Tx) error) error {
	return l.open(ctx, false, func(db *bbolt.DB) error { return db.Update(do) })
}

// open opens the file as soon as no other process is in the way, and closes it after do.
func (l *ledger) open(ctx context.Context, readOnly bool, do func(*bbolt.DB) error) error {
	options := &bbolt.Options{
		ReadOnly: readOnly,
		Timeout:  1, // one try: bbolt's own come too seldom
		// A real ledger must sync. This temporary file only has to survive killed processes, and four syncs for each
		// invoice would keep all workers waiting on a slow disk. The replicas do sync their logs.
		NoSync: true,
	}
	for {
		db, err := bbolt.Open(l.path, 0o600, options)
		if err == nil {
			err = errors.Join(do(db), db.Close())
		}
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, berrors.ErrTimeout):
			return fmt.Errorf("ledger: %w", err)
		case ctx.Err() != nil:
			return fmt.Errorf("ledger: %w", ctx.Err())
		}
		sleep(ctx, time.Millisecond)
	}
}

// unpaid returns up to limit invoices without a payment, the oldest debts first.
// Like isPaid it is a look without a lock, which only saves asking for locks in
// vain: takeOver decides.
func (l *ledger) unpaid(ctx context.Context, limit int) (list []invoice, err error) {
	err = l.read(ctx, func(tx *bbolt.Tx) error {
		return each(tx.Bucket(invoicesBucket), func(inv invoice) {
			if !hasPayment(tx, inv.Number) {
				list = append(list, inv)
			}
		})
	})
	slices.SortFunc(list, func(a, b invoice) int {
		return cmp.Or(a.Due.Compare(b.Due), cmp.Compare(a.Number, b.Number))
	})
	return list[:min(limit, len(list))], err
}

// invoice returns one invoice by its number.
func (l *ledger) invoice(ctx context.Context, number string) (inv invoice, err error) {
	err = l.read(ctx, func(tx *bbolt.Tx) error {
		return json.Unmarshal(tx.Bucket(invoicesBucket).Get([]byte(number)), &inv)
	})
	return inv, err
}

func (l *ledger) isPaid(ctx context.Context, number string) (paid bool, err error) {
	err = l.read(ctx, func(tx *bbolt.Tx) error {
		paid = hasPayment(tx, number)
		return nil
	})
	return paid, err
}

// takeOver begins a holder's work on an invoice: it admits the holder's token and
// then reports whether the invoice is paid. In this order: once the token is
// admitted, no holder from before can write any more, so what is read after that
// stays true for as long as the lock is held. Read first, and a late write of the
// holder before could come in between, unseen and with a token that is still the
// newest admitted.
func (l *ledger) takeOver(ctx context.Context, number string, token fencing.Token) (paid bool, err error) {
	err = l.write(ctx, func(tx *bbolt.Tx) error {
		if err := l.admit(ctx, tx, number, token); err != nil {
			return err
		}
		paid = hasPayment(tx, number)
		return nil
	})
	return paid, err
}

// pay writes a payment, unless a newer token than the payment's was admitted for
// its invoice: then it writes down the refusal and returns an error that matches
// fencing.ErrStale. Token and payment are one transaction, so that nothing can
// come between the check and the write.
func (l *ledger) pay(ctx context.Context, p payment) error {
	var refusal error
	err := l.write(ctx, func(tx *bbolt.Tx) error {
		err := l.admit(ctx, tx, p.Invoice, p.Token)
		if errors.Is(err, fencing.ErrStale) {
			refusal = err
			return add(tx.Bucket(refusalsBucket), p)
		}
		if err != nil {
			return err
		}
		written, err := tx.Bucket(paymentsBucket).CreateBucketIfNotExists([]byte(p.Invoice))
		if err != nil {
			return err
		}
		return add(written, p)
	})
	return cmp.Or(err, refusal)
}

// admit refuses a token that is older than one admitted before. This is the whole
// check, and all that -unfenced leaves out.
func (l *ledger) admit(ctx context.Context, tx *bbolt.Tx, number string, token fencing.Token) error {
	if !l.fenced {
		return nil
	}
	name := lockName(number)
	if err := fencing.Check(ctx, name, token); err != nil {
		return err
	}
	tokens := tx.Bucket(tokensBucket)
	if last := tokens.Get([]byte(name)); last != nil {
		if newest := fencing.Token(binary.BigEndian.Uint64(last)); token < newest {
			return &fencing.StaleError{Resource: name, Presented: token, Admitted: newest}
		}
	}
	return tokens.Put([]byte(name), binary.BigEndian.AppendUint64(nil, uint64(token)))
}

// paidCount returns how many invoices have at least one payment.
func (l *ledger) paidCount(ctx context.Context) (n int, err error) {
	err = l.read(ctx, func(tx *bbolt.Tx) error {
		return tx.Bucket(paymentsBucket).ForEachBucket(func([]byte) error { n++; return nil })
	})
	return n, err
}

// payments returns every payment, those of one invoice in the order of writing.
func (l *ledger) payments(ctx context.Context) (list []payment, err error) {
	err = l.read(ctx, func(tx *bbolt.Tx) error {
		all := tx.Bucket(paymentsBucket)
		return all.ForEachBucket(func(number []byte) error {
			return each(all.Bucket(number), func(p payment) { list = append(list, p) })
		})
	})
	return list, err
}

// refusalCount returns how many stale writes were refused.
func (l *ledger) refusalCount(ctx context.Context) (n int, err error) {
	err = l.read(ctx, func(tx *bbolt.Tx) error {
		return each(tx.Bucket(refusalsBucket), func(payment) { n++ })
	})
	return n, err
}

func hasPayment(tx *bbolt.Tx, number string) bool {
	return tx.Bucket(paymentsBucket).Bucket([]byte(number)) != nil
}

// add puts a value behind all others.
func add(b *bbolt.Bucket, value any) error {
	n, err := b.NextSequence()
	if err != nil {
		return err
	}
	return put(b, binary.BigEndian.AppendUint64(nil, n), value)
}

func put(b *bbolt.Bucket, key []byte, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return b.Put(key, text)
}

func each[T any](b *bbolt.Bucket, do func(T)) error {
	return b.ForEach(func(_, text []byte) error {
		var value T
		if err := json.Unmarshal(text, &value); err != nil {
			return err
		}
		do(value)
		return nil
	})
}
