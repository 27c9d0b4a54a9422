package valkey

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/valkey-io/valkey-go"

	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/header"
)

// spareNewerScript executes the command ARGV[3] with the further arguments, unless the record begins with ARGV[1], which
// ends with the generation, and has a version above ARGV[2]. Versions are compared by bytes, as Lua's numbers have only
// 53 bits.
const spareNewerScript = `local head = redis.pcall('GETRANGE', KEYS[1], 0, 15)
if type(head) == 'string' and #head == 16 and head:sub(1, 8) == ARGV[1] then
  for i = 8, 1, -1 do
    local above = head:byte(8 + i) - ARGV[2]:byte(i)
    if above > 0 then return 1 elseif above < 0 then break end
  end
end
return redis.pcall(ARGV[3], KEYS[1], unpack(ARGV, 4))`

// scriptedCommand is command for a write that may have UpTo.
func (s *valkeySite) scriptedCommand(b valkey.Builder, words *valkeyWords, w *base.Write) valkey.Completed {
	plain := s.command(b, words, w)
	if w.UpTo == 0 {
		return plain
	}
	head := string(header.Append(nil, header.Plain, base.Stamp{Gen: w.Record.Stamp.Gen, Version: w.UpTo}))
	version := len(head) - binary.Size(w.UpTo)
	args := plain.Commands()
	return b.Eval().Script(spareNewerScript).Numkeys(1).Key(args[1]).Arg(head[:version], head[version:], args[0]).Arg(args[2:]...).Build()
}

// writeSparingNewer is write for writes of which some have UpTo. Those whose script is rejected are sent without one:
// the user may lack the permission, and Redis 6 does not pass on the codes of errors within a script.
func (s *valkeySite) writeSparingNewer(ctx context.Context, idx []int, writes []base.Write, errs []error) {
	if s.noScripts.Load() {
		s.checkAndWrite(ctx, idx, writes, errs)
		return
	}
	var rejected []int
	for n, result := range s.write(ctx, idx, writes, errs, s.scriptedCommand) {
		if reply, ok := valkey.IsValkeyErr(result.Error()); ok {
			rejected = append(rejected, idx[n])
			if isForbidden(reply) {
				s.noScripts.Store(true)
			}
		}
	}
	if len(rejected) > 0 {
		s.checkAndWrite(ctx, rejected, writes, errs)
	}
}

// checkAndWrite compares the stamps in one request, and writes in the next. It misses a record that is stored between them.
func (s *valkeySite) checkAndWrite(ctx context.Context, idx []int, writes []base.Write, errs []error) {
	results, failed := s.run(ctx, 0, func(b valkey.Builder) (commands valkey.Commands) {
		var words valkeyWords
		for _, i := range idx {
			commands = appendDescribe(commands, b, s.key(&words, writes[i].Key.Text))
		}
		return commands
	})
	var due []int
	for n, i := range idx {
		var found base.Stamp
		errs[i] = failed
		if failed == nil {
			found, _, errs[i] = s.described(ctx, results[2*n:])
		}
		answered := errs[i] == nil || errors.Is(errs[i], base.ErrNotFound)
		if answered && !writes[i].Spares(found) {
			due = append(due, i)
		}
	}
	s.write(ctx, due, writes, errs, s.command)
}
