// Package enginetest wraps consistency engines for tests, so that a single controller sees the asynchronous
// responses that a cluster would cause. A wrapper is installed with [config.Hooks.Wrap].
//
// [Later] completes requests at random times, [Held] when the test says so, and [Prompt] by calling Done before the
// method returns.
package enginetest
