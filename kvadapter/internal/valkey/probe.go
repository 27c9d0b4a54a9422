package valkey

import (
	"cmp"
	"context"

	"github.com/valkey-io/valkey-go"

	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/header"
)

// valkeyProbeBatch is the number of records that one request probes. Reads of clients share the connection, and may
// wait for one such request.
const valkeyProbeBatch = 128

// Probe implements fleet.List.
func (s *valkeySite) Probe(ctx context.Context, wanted []base.Expected, errs []error) {
	for len(wanted) > 0 {
		n := min(len(wanted), valkeyProbeBatch)
		if err := s.probeRecords(ctx, wanted[:n], errs); err != nil {
			for i := range wanted {
				errs[i] = err
			}
			return
		}
		wanted, errs = wanted[n:], errs[n:]
	}
}

// probeRecords sets errs[i] for each record of a batch, unless it returns an error.
func (s *valkeySite) probeRecords(ctx context.Context, wanted []base.Expected, errs []error) error {
	c, err := s.clientIfUp(ctx)
	if err != nil {
		return err
	}
	var words valkeyWords
	commands := make(valkey.Commands, 0, 2*len(wanted))
	for i := range wanted {
		commands = appendDescribe(commands, c.B(), s.key(&words, wanted[i].Key.Text))
	}
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	results, err := s.ask(ctx, c, commands...)
	if err != nil {
		return err
	}
	for i, w := range wanted {
		stamp, size, err := s.described(ctx, results[2*i:])
		if err == nil && (stamp != w.Stamp || size != w.Size) {
			err = base.ErrNotFound
		}
		errs[i] = err
	}
	return nil
}

// appendDescribe appends the two commands that read the stamp and the size of a record.
func appendDescribe(commands valkey.Commands, b valkey.Builder, name string) valkey.Commands {
	return append(commands, b.Getrange().Key(name).Start(0).End(header.Size-1).Build(), b.Strlen().Key(name).Build())
}

// described reads the two results of appendDescribe. It returns ErrNotFound if the key has no record.
func (s *valkeySite) described(ctx context.Context, results []valkey.ValkeyResult) (stamp base.Stamp, size int, err error) {
	head, err := results[0].AsBytes()
	length, failed := results[1].AsInt64()
	if err := cmp.Or(err, failed); err != nil && !isWrongType(err) {
		return base.Stamp{}, 0, s.explain(ctx, err)
	}
	format, rec := header.Cut(head)
	if format != header.Plain || length < header.Size { // it may have been deleted between the commands
		return base.Stamp{}, 0, base.ErrNotFound
	}
	return rec.Stamp, int(length) - header.Size, nil
}
