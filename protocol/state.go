package protocol

// ParserState is the state of a Parser between two commands, with which a parser of another process can continue.
type ParserState struct {
	Begun      bool // the dialect is known
	Binary     bool
	SkipsLine  bool // the rest of the line has its response already
	Locked     bool // see [Parser.Locked]
	LoggedIn   bool
	OffersSASL bool // see [Parser.OfferLogin]
	WithinSASL bool // the mechanism was selected, and the password follows
}

// State returns the state of p, which must not be within the keys of a read.
func (p *Parser) State() ParserState {
	return ParserState{
		Begun: p.chosen, Binary: p.binary, SkipsLine: p.place == atSkip,
		Locked: p.login.locked, LoggedIn: p.login.checked, OffersSASL: p.login.offered, WithinSASL: p.login.begun,
	}
}

// SetState gives p the state of another parser.
func (p *Parser) SetState(s ParserState) {
	p.state = state{chosen: s.Begun, binary: s.Binary}
	p.login = login{locked: s.Locked, checked: s.LoggedIn, offered: s.OffersSASL, begun: s.WithinSASL}
	switch {
	case s.Locked:
		p.place = atLogin
	case s.SkipsLine:
		p.place = atSkip
	}
}
