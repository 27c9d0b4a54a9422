package sim

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/lab/history"
)

// statusError is a response of the admin API other than 200.
type statusError struct {
	code int
	text string
}

func (e *statusError) Error() string { return fmt.Sprint(e.code, " ", e.text) }

// request calls the admin API: with a form POST, else GET.
func (w *world) request(m *machine, path string, form url.Values, timeout time.Duration) ([]byte, error) {
	client := http.Client{Timeout: timeout, Transport: &http.Transport{
		DisableKeepAlives:  true,
		DisableCompression: true,
		DialContext:        func(ctx context.Context, _, addr string) (net.Conn, error) { return w.client.Dial(ctx, addr) },
	}}
	at := "http://" + m.addr(adminPort) + path
	var resp *http.Response
	var err error
	if form != nil {
		resp, err = client.PostForm(at, form)
	} else {
		resp, err = client.Get(at)
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = &statusError{resp.StatusCode, strings.TrimSpace(string(body))}
	}
	return body, err
}

func (w *world) get(m *machine, path string, result any) error {
	body, err := w.request(m, path, nil, 3*time.Second)
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(body, result)
}

// command sends a command of an operator, whose form is pairs of name and value.
func (w *world) command(m *machine, path string, form ...string) (response string, err error) {
	values := make(url.Values)
	for pair := range slices.Chunk(form, 2) {
		values.Add(pair[0], pair[1])
	}
	w.journal.note("at %v: %s %v", m, path, form)
	body, err := w.request(m, path, values, time.Minute)
	if err != nil {
		w.journal.note("at %v: %s: %v", m, path, err)
	}
	return string(body), err
}

// ready is attune ready.
func (w *world) ready(m *machine) error { return w.get(m, "/readyz", nil) }

// allReady returns an error unless all running controllers are ready. Unlike health, it writes nothing.
func (w *world) allReady() error {
	for _, m := range w.running() {
		if err := w.ready(m); err != nil {
			return fmt.Errorf("%v: %w", m, err)
		}
	}
	return nil
}

// leave is attune leave. It waits until the controller has exited.
func (w *world) leave(m *machine) {
	w.t.Helper()
	w.must(w.askToLeave(m))
	select {
	case <-m.process.exited:
	case <-time.After(patience):
		w.t.Fatalf("%v does not leave", m)
	}
	w.must(w.stop(m))
}

// askToLeave is leave, without the wait for the exit.
func (w *world) askToLeave(m *machine) error {
	_, err := w.command(m, "/leave", "for-good", "yes")
	return err
}

// placement is attune show shards.
func (w *world) placement(m *machine) (p status.Placement, err error) {
	err = w.get(m, "/shards", &p)
	return p, err
}

// holders returns the controllers that hold a shard, and not one that is leaving.
func (w *world) holders(sh status.ShardPlacement) (all []*machine) {
	for _, r := range sh.Replicas {
		if r.State != status.CopyLeaving {
			all = append(all, w.named(r.Controller))
		}
	}
	return all
}

// firstShard returns the first shard of a cluster, as n1 shows it.
func (w *world) firstShard() status.ShardPlacement {
	p, err := w.placement(w.n(1))
	w.must(err)
	return p.Shards[0]
}

// setReplicas is attune shards --replicas.
func (w *world) setReplicas(m *machine, replicas int) error {
	_, err := w.command(m, "/shards", "evict", "1", "replicas", fmt.Sprint(replicas))
	return err
}

// reshard begins attune shards in a cluster with one shard.
func (w *world) reshard(m *machine, shards, replicas int) error {
	_, err := w.command(m, "/shards", "evict", "1", "shards", fmt.Sprint(shards), "replicas", fmt.Sprint(replicas))
	return err
}

// recover is attune recover --force-new-cluster.
func (w *world) recover(m *machine) (string, error) {
	return w.command(m, "/recover", "force-new-cluster", "yes")
}

var errUnknown = errors.New("the outcome of the change is unknown")

// setKeyspace is attune keyspace set, which waits for the outcome.
func (w *world) setKeyspace(m *machine, prefix string, options ...string) error {
	form := []string{"action", "set", "prefix", prefix}
	for _, option := range options {
		form = append(form, "option", option)
	}
	return w.changeKeyspace(m, form...)
}

// changeKeyspace begins the change that a form describes, even if it evicts, and waits for the outcome.
func (w *world) changeKeyspace(m *machine, form ...string) error {
	response, err := w.command(m, "/keyspaces", append([]string{"evict", "1"}, form...)...)
	if err != nil {
		return err
	}
	var began struct{ Change uint64 }
	if err := json.Unmarshal([]byte(response), &began); err != nil {
		return err
	}
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		var all status.Keyspaces
		switch err := w.get(m, "/keyspaces", &all); {
		case err != nil, all.Last.ID > began.Change:
			return errors.Join(errUnknown, err)
		case all.Last.ID == began.Change && all.Last.Ended && all.Last.Error != "":
			return errors.New(all.Last.Error)
		case all.Last.ID == began.Change && all.Last.Ended:
			return nil
		}
	}
	return errUnknown
}

// awaitHealthy waits until all running controllers are ready and serve all keys, and every shard has its
// copies on them.
func (w *world) awaitHealthy() {
	w.t.Helper()
	w.await("the cluster is healthy", w.health)
	w.journal.note("healthy")
}

func (w *world) health() error {
	running := w.running()
	for _, m := range running {
		if err := w.supervise(m); err != nil {
			return err
		}
		if err := w.ready(m); err != nil {
			return fmt.Errorf("%v: %w", m, err)
		}
	}
	if err := w.replication(running); err != nil {
		return err
	}
	for _, m := range running {
		if failed, err := w.probe(m); failed > 0 {
			return fmt.Errorf("%v is ready, and commands fail: %w", m, err)
		}
	}
	return nil
}

// supervise returns an error if a controller has exited. There is one reason for which it may, and then
// it is started again.
func (w *world) supervise(m *machine) error {
	exited, err := m.exited()
	if !exited {
		return nil
	}
	if err == nil || !strings.Contains(err.Error(), "the cluster has shards by now") {
		w.t.Fatalf("%v has exited: %v", m, err)
	}
	w.start(m)
	return err
}

// replication returns why some shard is not as it should be, as any of the running controllers shows it.
func (w *world) replication(running []*machine) error {
	epochs := make(map[uint64]bool) // 0 is one shard
	var p status.Placement
	for _, m := range running {
		var err error
		var refused *statusError
		p, err = w.placement(m)
		if err != nil && !(errors.As(err, &refused) && refused.code == http.StatusNotFound) {
			return fmt.Errorf("%v: %w", m, err)
		}
		epochs[p.Epoch] = true
		for _, sh := range p.Shards {
			unfit := slices.ContainsFunc(sh.Replicas, func(r status.Replica) bool { return r.State != status.CopyServing })
			if unfit || len(sh.Replicas) != min(p.Replicas, len(running)) {
				return fmt.Errorf("%v shows shard %d as %+v", m, sh.Shard, sh.Replicas)
			}
		}
	}
	if len(epochs) > 1 {
		return errors.New("the controllers have different maps")
	}
	if p.Epoch != 0 && p.Keyspaces.Last.ID != 0 && !p.Keyspaces.Last.Ended {
		return errors.New("a keyspace is being changed")
	}
	return nil
}

// stats returns the response to stats attune; it is empty if there is none.
func (w *world) stats(m *machine) map[string]string { return w.statsOf(m, "stats attune") }

// statsOf is stats for any command that is answered with STAT lines.
func (w *world) statsOf(m *machine, command string) map[string]string {
	all := make(map[string]string)
	c, err := w.target(m).Connect(clientTimeout)
	if err != nil {
		return all
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(clientTimeout))
	fmt.Fprint(c, command, "\r\n")
	for lines := bufio.NewScanner(c); lines.Scan() && strings.HasPrefix(lines.Text(), "STAT "); {
		name, value, _ := strings.Cut(strings.TrimPrefix(lines.Text(), "STAT "), " ")
		all[name] = value
	}
	return all
}

// stat returns a number of stats attune.
func (w *world) stat(m *machine, name string) int {
	w.t.Helper()
	n, err := strconv.Atoi(w.stats(m)[name])
	w.must(err)
	return n
}

// awaitMembers waits until each controller lists all others as ready.
func (w *world) awaitMembers() {
	w.await("all controllers see each other", func() error {
		for _, m := range w.machines {
			stats := w.stats(m)
			for _, other := range w.machines {
				if line := stats["member_"+other.name]; !strings.HasPrefix(line, "ready ") {
					return fmt.Errorf("%v sees %v as %q", m, other, line)
				}
			}
		}
		return nil
	})
}

// awaitReplication waits until all controllers see each other, and then until each has had all changes of its peers.
func (w *world) awaitReplication() {
	w.awaitMembers()
	time.Sleep(history.ReplicationDelay)
	for _, m := range w.machines { // after a flood, that takes a reconciliation
		w.await("a controller has caught up", func() error {
			if behind := w.metric(m, "attune_gossip_lag{", "here"); behind > 0 {
				return fmt.Errorf("%v lacks %d changes", m, behind)
			}
			return nil
		})
	}
}
