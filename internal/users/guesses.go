package users

// maxGuesses is how many new wrong guesses an origin may make at once.
const maxGuesses = 5

// Guesses limits the checks of values that could be passwords, but are probably data. Like [Throttle], it allows each origin one new
// wrong value in each [LoginPause], on average. But data must not wait, so a value beyond that limit is not checked at all.
// The zero value is ready for use, and Try may be called concurrently.
type Guesses struct {
	wrong Throttle // the pause of an origin is the time until it has all its guesses again
}

// Try calls verify, which reports whether the password is right, unless the attempt has failed before or its origin has no guess
// left. It waits only for other calls of verify for that origin.
func (g *Guesses) Try(key string, attempt Attempt, verify func() bool) {
	o := g.wrong.use(key)
	o.turn <- struct{}{}
	defer func() { <-o.turn }()
	hasGuess := g.wrong.Pause(key) <= (maxGuesses-1)*LoginPause
	if !hasGuess || g.wrong.Repeats(key, attempt) {
		return
	}
	if !verify() {
		g.wrong.fail(key, attempt, g.wrong.Pause(key)+LoginPause)
	}
}
