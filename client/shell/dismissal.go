package shell

import (
	"errors"
	"fmt"
	"os"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/servers/stat"
)

// explainLoss adds to the error of a lost connection why the controller has ended it. Most commands get only a reset
// from a controller that stops or is cut off. Other errors are returned unchanged.
func (sh *shell) explainLoss(err error) error {
	lost, ok := errors.AsType[*client.LostError](err)
	if !ok || errors.Is(err, os.ErrDeadlineExceeded) { // a question would only time out as well
		return err
	}
	c := client.New(lost.Controller) // sh.client has turned to the next controller
	defer c.Close()
	c.Timeout = sh.client.Timeout
	c.Access = sh.client.Access
	var why string
	askErr := c.Raw(sh.ctx, []byte("stats attune\r\n"), func(line, _ []byte) bool {
		name, value, isStat := stat.Parse(line)
		if name == "dismisses_clients" {
			why = value
		}
		return isStat
	})
	switch {
	case why != "":
		return fmt.Errorf("the controller turns clients away: SERVER_ERROR %s\n%w", clean(why), err)
	case errors.Is(askErr, client.ErrUnreachable):
		return fmt.Errorf("%w; it is stopping or down", err)
	}
	return err
}
