package gossip

import "github.com/attunekv/attune"

// writeAfterInstall is Write during a large install.
func (e *Engine) writeAfterInstall(c *attune.Call) {
	if err := e.replica.Index.AwaitInstall(e.ctx, c); err != nil {
		failAll(c, err)
		c.Done()
	} else if e.Write(c) {
		c.Done()
	}
}
