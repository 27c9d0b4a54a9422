package protocol

// Streams is a set of the event logs that the command watch can show.
type Streams uint8

// The streams.
const (
	Fetchers Streams = 1 << iota
	Mutations
	Evictions
)

var streamNames = map[string]Streams{"fetchers": Fetchers, "mutations": Mutations, "evictions": Evictions}

// watch parses [<stream>...].
func (p *Parser) watch(args []byte, r *Request) {
	r.Kind, r.Args, r.quiet = Watch, splitWords(args), asksNoReply(args)
	if p.NoWatch {
		r.setReply(noWatch)
		return
	}
	for _, name := range r.Args {
		if streamNames[string(name)] == 0 {
			r.setReply(unknown)
		}
	}
}

// Streams returns the streams that a Kind Watch asks for.
func (r *Request) Streams() (all Streams) {
	if len(r.Args) == 0 {
		return Fetchers
	}
	for _, name := range r.Args {
		all |= streamNames[string(name)]
	}
	return all
}

// WatcherInputEnded is the line that a watcher gets once it has closed its sending side. Its log goes on, as for echo watch | nc.
// If the client has closed the whole connection, this line makes its machine reset that.
const WatcherInputEnded = "watcher_conn_read_closed=1\n"
