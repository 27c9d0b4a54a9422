package broken

import (
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// ReadFault is how a [Server] mistreats the options of reads.
type ReadFault int

const (
	AsAsked   ReadFault = iota
	NoLevel             // the level of a read is ignored
	NoAfter             // after is ignored
	NoSession           // sequential reads are eventual
	Frozen              // reads with max-staleness are served by a replica that receives nothing
)

// parseRead parses the flags of an mg.
func parseRead(flags []string) (o history.ReadOptions) {
	for _, flag := range flags {
		for option := range strings.SplitSeq(strings.TrimPrefix(flag, "P"), ",") {
			switch name, value, _ := strings.Cut(option, "="); name {
			case "read":
				o.Level = value
			case "after":
				o.After, _ = strconv.ParseUint(value, 10, 64)
			case "max-staleness":
				o.MaxStaleness, _ = time.ParseDuration(value)
			}
		}
	}
	return o
}

// readLocked executes a Get. Without a fault it returns old versions where the options allow it.
func (s *Server) readLocked(node, session int, op history.Op) history.Outcome {
	o := op.Read
	switch f := s.defect.Read; {
	case f == NoLevel:
		o.Level = ""
	case f == NoAfter:
		o.After = 0
	case f == NoSession && o.Level == "sequential":
		o.Level = "eventual"
	case f == Frozen && o.MaxStaleness > 0:
		return history.Outcome{Status: history.Miss}
	}
	fresh := o.Level == "linearizable" || o.After != 0 || o.MaxStaleness > 0
	if s.gossip != nil {
		stronger := o.Level == "sequential" || (o.Level == "causal" && s.defect.Level == "eventual")
		if fresh || stronger {
			for other := range replicas {
				s.gossip.join(node, other)
			}
		}
		return s.gossip.Do(node, op)
	}
	defer func(own LogFault) { s.log.Fault = own }(s.log.Fault)
	switch {
	case fresh:
		s.log.Fault = Sound
	case o.Level == "eventual":
		s.log.Fault, session = Forgetful, -1
	case o.Level != "":
		s.log.Fault = Lagging
	}
	return s.log.Do(session, op)
}
