package testbed

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Patience is the timeout for conditions that should hold at once: long enough for a busy
// machine with the race detector.
const Patience = 2 * time.Minute

// Backoff returns the pause before the next check of a condition that has been awaited since began:
// short at first, and longer later, as each check takes processor time from what is awaited.
func Backoff(began time.Time) time.Duration {
	return min(5*time.Millisecond+time.Since(began)/10, 100*time.Millisecond)
}

// Launch starts cmd. On Linux cmd is killed when this process ends, and does not receive
// signals of the terminal, such as Ctrl-C. The channel is closed when it has exited;
// cmd.ProcessState is set then.
func Launch(cmd *exec.Cmd) (exited <-chan struct{}, err error) {
	isolate(cmd)
	started, done := make(chan error), make(chan struct{})
	go func() {
		defer close(done)
		// Linux kills the child when the thread that started it ends, so this thread must outlive the child.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			_ = cmd.Wait() // the result is in ProcessState
		}
	}()
	if err := <-started; err != nil {
		<-done
		return nil, err
	}
	return done, nil
}

// blockSize is the number of ports that this process reserves at a time.
const blockSize = 100

// blocks are the ports reserved for this process. It listens on the first port of each block
// until it ends, which keeps other test processes out.
var blocks struct {
	sync.Mutex
	guards    []net.Listener
	next, end int // unused ports of the last block
}

// FreeAddr returns an address of host without a listener; see [FreePorts].
func FreeAddr(host string) (string, error) {
	port, err := FreePorts(host, 1)
	return net.JoinHostPort(host, fmt.Sprint(port)), err
}

// FreePorts returns the first of n consecutive ports, up to 99, without a TCP or UDP listener
// at host. No other call returns them, in this process or in another running one. They are
// below the ports that systems use for outgoing connections: a process that is killed and
// restarted needs its port again, and no connection may have taken it.
func FreePorts(host string, n int) (int, error) {
	blocks.Lock()
	defer blocks.Unlock()
	var last error
	free := 0 // number of free ports before next
	for range 1000 {
		if blocks.next+n-free > blocks.end {
			first := 10_000 + rand.IntN(20_000/blockSize)*blockSize
			guard, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", fmt.Sprint(first)))
			last = err
			if err == nil {
				blocks.guards = append(blocks.guards, guard)
				blocks.next, blocks.end, free = first+1, first+blockSize, 0
			}
			continue
		}
		blocks.next++
		last = Unused(net.JoinHostPort(host, fmt.Sprint(blocks.next-1)))
		if last != nil {
			free = 0
		} else {
			free++
			if free == n {
				return blocks.next - n, nil
			}
		}
	}
	return 0, fmt.Errorf("no free port: %w", last)
}

// Unused returns an error if there is a TCP or UDP listener at an address.
func Unused(addr string) error {
	if runtime.GOOS == "linux" { // elsewhere Listen may take this lock itself
		// A child that is forked meanwhile would keep the port until it has called exec.
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	l.Close()
	p, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	return p.Close()
}

// Ready requests /readyz of an admin address and returns the reason if it is not 200.
func Ready(admin string) error {
	body, status, err := httpDo(http.MethodGet, "http://"+admin+"/readyz", nil, 2*time.Second)
	if err != nil {
		return err
	}
	if status != http.StatusOK {
		return errors.New(strings.TrimSpace(body))
	}
	return nil
}

// Environment returns the environment of this process without attune's settings.
func Environment() (env []string) {
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, "ATTUNE_") {
			env = append(env, kv)
		}
	}
	return append(env, "GORACE=halt_on_error=1 atexit_sleep_ms=100")
}

// httpDo sends a request and returns the response, up to 1 MiB of it.
func httpDo(method, at string, form url.Values, timeout time.Duration) (body string, status int, err error) {
	req, err := http.NewRequest(method, at, strings.NewReader(form.Encode()))
	if err != nil {
		return "", 0, err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := httpClient(timeout).Do(req)
	if err != nil {
		return "", 0, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	return string(b), resp.StatusCode, err
}

// httpClient gives each request its own connection, as an idle one may lead to a killed process.
func httpClient(timeout time.Duration) *http.Client {
	return &http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
}
