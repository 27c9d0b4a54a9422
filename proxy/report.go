package proxy

import (
	"bufio"
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/report/usage"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/upstream"
)

// A port tells its current controller how the commands of each login have fared since the last report. Each command is in one report
// only, so the figures of all controllers add up. See docs/design/admin.md.

// reportTimeout is how long a report waits for its link and its response.
const reportTimeout = 3 * time.Second

// reporter is the state of the reports for one meter.
type reporter struct {
	unsent usage.Counts // no controller has confirmed these
	since  time.Time    // when the time of unsent began; zero before the first report

	link      *upstream.Conn       // nil until the next report opens one
	to        *upstream.Controller // where link leads
	unwatch   func() bool          // ends the watch that closes link with the standing connection
	password  string
	responses *bufio.Reader
	isRefused bool // the last report has got an error, which is logged
}

func (r *reporter) closeLink() {
	if r.link != nil {
		r.unwatch()
		r.link.Abort()
		r.link = nil
	}
}

// restart forgets the unsent counts.
func (r *reporter) restart(now time.Time) { r.unsent, r.since = usage.Counts{}, now }

// reportAll sends the reports of the port until ctx ends.
func (pt *port) reportAll(ctx context.Context) {
	for previous := time.Now(); sleep.For(ctx, usage.Every); {
		now := time.Now()
		var sending sync.WaitGroup // a controller may delay the login of one user
		for _, m := range pt.meters.list() {
			if m.reporter.since.IsZero() {
				m.reporter.since = previous
			}
			sending.Go(func() { pt.report(ctx, m, now) })
		}
		sending.Wait()
		previous = now
	}
	for _, m := range pt.meters.list() {
		m.reporter.closeLink()
	}
}

// report sends the counts of a meter, or keeps them for the next time.
func (pt *port) report(ctx context.Context, m *meter, now time.Time) {
	r, to := &m.reporter, pt.controllers.Current()
	counts, owed := m.take(), pt.owedBy(m)
	r.unsent.Add(&counts)
	if r.unsent == (usage.Counts{}) && owed == 0 && pt.meters.removeIfUnused(m) {
		r.closeLink()
		return
	}
	as, hasLogin := pt.meters.loginOf(m)
	switch {
	case now.Sub(r.since) > usage.MaxInterval:
		r.restart(now)
	case to == nil || !to.Responds():
		r.closeLink()
	case !hasLogin || !to.TakesReportsOf(as):
		r.closeLink()
		r.restart(now)
	default:
		o := &pt.proxy.o
		err := r.send(ctx, pt, to, as, &usage.Report{
			Machine: usage.Text(o.Machine), Listen: usage.Text(pt.name()), Version: usage.Text(o.Release),
			Interval: now.Sub(r.since).Milliseconds(), Owed: uint64(owed), Counts: r.unsent,
		})
		if err == nil {
			r.restart(now)
		} else if upstream.IsRejection(err) {
			pt.meters.forgetPassword(m, as)
		}
	}
}

// owedBy returns the number of debts in memory that the sessions of a meter have left.
func (pt *port) owedBy(m *meter) int {
	owed := pt.debts.CountOf(m.user)
	if ownUser := pt.meters.ownUser; m.user == "" && ownUser != "" {
		owed += pt.debts.CountOf(ownUser)
	}
	return owed
}

// send returns nil if the controller has confirmed the report. The link stays open, as a login costs the controller more than a report.
func (r *reporter) send(ctx context.Context, pt *port, to *upstream.Controller, as upstream.Login, report *usage.Report) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	if err := r.connect(ctx, to, as, pt.proxy.dialer.Password(as)); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, r.link.Abort)()
	_, _ = r.link.Write(protocol.ReportCommand(report.Encode())) // if it fails, so does the read
	response, _, err := r.responses.ReadLine()
	if err != nil {
		r.closeLink()
		return err
	}
	wasRefused := r.isRefused
	r.isRefused = string(response) != protocol.ReportTaken
	if !r.isRefused {
		return nil
	}
	err = upstream.Unexpected(response)
	if !wasRefused {
		pt.log.Warn("a controller refuses the reports of this proxy", zap.Stringer("controller", to), zap.Error(err))
	}
	r.closeLink()
	return err
}

// connect makes the link lead to a controller, with the present password of a login.
func (r *reporter) connect(ctx context.Context, to *upstream.Controller, as upstream.Login, password string) error {
	const longestResponse = 256
	if r.link != nil && r.to == to && r.password == password && r.link.IsFit(time.Time{}) {
		return nil
	}
	r.closeLink()
	link, err := to.OpenStream()
	if err != nil {
		return err
	}
	link.Conn, err = to.LogIn(ctx, link.Conn, as)
	if err != nil {
		return err
	}
	r.link, r.to, r.password, r.responses = &link, to, password, bufio.NewReaderSize(link.Conn, longestResponse)
	r.unwatch = link.AbortWithStanding() // a controller that stops would wait for it
	return nil
}
