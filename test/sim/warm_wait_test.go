package sim

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

const (
	waitWarning  = "no server of warm-from was running"
	inUseRefusal = "the cluster holds items of the clients of warm-from"
)

// restartEmpty is startEmpty for a cluster that then executes commands.
func (m move) restartEmpty() {
	m.startEmpty()
	m.awaitHealthy()
}

// startEmpty ends all controllers, and starts them without their data.
func (m move) startEmpty() {
	m.kill(m.machines...)
	for _, each := range m.machines {
		m.wipe(each)
	}
	m.start(m.machines...)
	m.await("all are ready", m.allReady)
}

// restartTogether stops all controllers, and starts them with their data.
func (m move) restartTogether() {
	m.must(m.stop(m.machines...))
	m.start(m.machines...)
	m.await("all are ready", m.allReady)
}

// wantPassed requires that each controller passes commands to the old server.
func (m move) wantPassed() {
	m.t.Helper()
	m.requireWarned("run attune import", "n1", "n2", "n3")
	for n := 1; n <= 3; n++ {
		m.want(m.at(n), "set passed 0 0 1\r\nv\r\n", "STORED")
		m.want(m.old.String(), "delete passed\r\n", "DELETED")
	}
}

// wantOwnItems requires that the controllers store what they get, and share it.
func (m move) wantOwnItems(value string) {
	m.t.Helper()
	for n := 1; n <= 3; n++ {
		m.want(m.at(n), "set own 0 0 1\r\n"+value+"\r\n", "STORED")
	}
	time.Sleep(time.Second)
	m.want(m.at(1), "get own\r\n", value)
	m.requireWarned("run attune import")
}

func TestSimForgottenWarmFromFailsNoWrite(t *testing.T) {
	moving(t, moveLevels, func(m move) {
		m.begin()
		m.takeOver(m.n(1), m.port)
		m.old.Kill()
		m.restartEmpty()
		m.wantOwnItems("1")
		m.requireWarned(waitWarning, "n1", "n2", "n3")

		m.old.Restart() // with its machine, and without clients
		m.restartInTurn(m.n(2))
		time.Sleep(5 * time.Second)
		m.want(m.at(2), "get own\r\n", "1")
		m.old.Kill()
		m.wantOwnItems("2")

		m.must(m.reloadWarmFrom("", m.machines...))
		m.want(m.at(3), "get own\r\n", "2")
		m.requireWarned("warm-from")
	})
}

func TestSimMoveGoesOnWhenTheOldServersStartLast(t *testing.T) {
	moving(t, moveLevels, func(m move) {
		m.begin()
		m.old.Kill()
		m.restartEmpty()
		m.wantOwnItems("1")

		m.old.Restart()
		m.old.Set("own", "unswitched")
		time.Sleep(3 * time.Second)
		m.wantPassed()
		m.restartTogether() // the hidden item is no reason to stop passing
		m.wantPassed()
		m.awaitHealthy()
		m.takeOver(m.n(1), m.port)
		m.want(m.at(2), "get own\r\n", "unswitched")
	})
}

// The cluster knows that it passes commands, from its peers or from its data.
func TestSimRestartDuringAnOutageOfTheOldServersMakesNoSeparateCache(t *testing.T) {
	movingAt(t, []int{clientPort}, moveLevels, func(m move) {
		m.begin()
		time.Sleep(5 * time.Second)
		m.old.Kill()
		m.restartInTurn(m.n(2))
		m.want(m.at(2), "set k 0 0 1\r\nv\r\n", "old server")
		m.must(m.stop(m.machines...))
		m.start(m.machines...)
		m.await("all are ready", m.allReady)
		for n := 1; n <= 3; n++ {
			m.want(m.at(n), "set k 0 0 1\r\nv\r\n", "old server")
		}
		m.old.Restart()
		time.Sleep(6 * time.Second)
		m.wantPassed()
	})
}

func TestSimPortThatIsMistypedAtTheStartCanBeCorrected(t *testing.T) {
	movingAt(t, []int{clientPort}, moveLevels, func(m move) {
		m.must(m.reloadWarmFrom(strings.Replace(m.spec, "11211", "11212", 1)))
		m.restartEmpty()
		m.wantOwnItems("1")
		m.refuses(m.reloadWarmFrom(m.spec, m.n(1)), inUseRefusal)
		m.want(m.at(1), "delete own\r\n", "DELETED")
		m.removeProbes()
		m.begin()
		m.wantPassed()
	})
}

// n3 does not reach the old server, and has only its peers to go by.
func TestSimWaitingControllerFollowsItsPeers(t *testing.T) {
	movingAt(t, []int{clientPort}, moveLevels, func(m move) {
		m.begin()
		m.old.Kill()
		m.restartEmpty()
		m.net.Cut(m.n(3).ip, netip.MustParseAddrPort(m.old.String()).Addr())
		m.old.Restart()
		m.old.Set("k", "unswitched")
		time.Sleep(5 * time.Second)
		m.requireWarned("run attune import", "n1", "n2", "n3")
		m.want(m.at(3), "set k 0 0 1\r\nv\r\n", "old server")
	})
}

func TestSimOldServersThatReturnHideNoCacheThatIsInUse(t *testing.T) {
	movingAt(t, []int{clientPort}, []consistency.Level{linearizable}, func(m move) {
		m.begin()
		m.old.Kill()
		m.restartEmpty()
		items := keys("used", 1100)
		m.pour(m.n(1), items, "v", 100, time.Millisecond)
		m.old.Restart()
		m.old.Set("k", "old")
		time.Sleep(3 * time.Second)
		m.restartInTurn(m.n(2))
		time.Sleep(3 * time.Second)
		m.must(m.have(items[:20], "v"))
		m.want(m.at(2), "get k\r\n", "END")
		m.requireWarned("commands are not passed to them", "n1", "n2", "n3")

		m.doAll(m.n(1), history.Delete, items[900:], "") // the server has run meanwhile, so it may have older values of the rest
		time.Sleep(35 * time.Second)
		m.must(m.have(items[:20], "v"))

		m.want(m.at(1), "flush_all\r\n", "OK")
		time.Sleep(35 * time.Second)
		m.wantPassed()
		m.want(m.at(2), "get k\r\n", "old")
	})
}

// A server that cannot be reached may still have its items, which would undo the writes of a wait.
func TestSimEmptyStartOutOfReachOfTheOldServersUndoesNoWrite(t *testing.T) {
	movingAt(t, []int{clientPort}, moveLevels, func(m move) {
		m.begin()
		m.old.Set("session", "logged-in")
		for _, each := range m.machines {
			m.net.Cut(each.ip, netip.MustParseAddrPort(m.old.String()).Addr())
		}
		m.startEmpty()
		m.want(m.at(1), "delete session\r\n", "old server")
		m.requireWarned("remove warm-from if the move is over", "n1", "n2", "n3")

		m.net.Heal()
		time.Sleep(6 * time.Second)
		m.wantPassed()
		m.want(m.at(2), "get session\r\n", "logged-in")
	})
}

func TestSimWarmFromThatIsPutBackUndoesNoWrite(t *testing.T) {
	moving(t, moveLevels, func(m move) {
		m.old.Set("own", "outdated")
		m.begin()
		time.Sleep(3 * time.Second)
		m.must(m.reloadWarmFrom("", m.machines...))
		time.Sleep(3 * time.Second)
		m.wantOwnItems("1")
		m.refuses(m.reloadWarmFrom(m.spec, m.n(1)), inUseRefusal)
		m.want(m.at(1), "get own\r\n", "1")

		m.restartInTurn(m.machines...) // with the setting
		time.Sleep(3 * time.Second)
		m.requireWarned("commands are not passed to them", "n1", "n2", "n3")
		m.want(m.at(2), "get own\r\n", "1")

		m.want(m.at(1), "flush_all\r\n", "OK")
		time.Sleep(35 * time.Second)
		m.wantPassed()
		m.want(m.at(2), "get own\r\n", "outdated")
	})
}

func TestSimWarmFromHidesNoItemInTheShardsOfPeers(t *testing.T) {
	everyLevel(t, moveLevels, shape{controllers: 5, shards: 3, replicas: 3}, func(w *world) {
		old := w.newServer(simcache.Options{})
		old.Set("own", "outdated")
		m := move{world: w, old: old, spec: "memcached://" + old.String(), port: clientPort}
		m.want(m.at(1), "set own 0 0 7\r\ncurrent\r\n", "STORED")
		m.removeProbes()
		for _, each := range m.machines { // two of them lack the item
			m.refuses(m.reloadWarmFrom(m.spec, each), inUseRefusal)
		}
		m.restartInTurn(m.machines...) // with the setting
		time.Sleep(5 * time.Second)
		m.must(m.have([]string{"own"}, "current"))
	})
}

// The item is newer than the first time that the cluster has passed commands.
func TestSimRestartUncoversNoHiddenItem(t *testing.T) {
	movingAt(t, []int{shopPort}, moveLevels, func(m move) {
		m.begin()
		time.Sleep(3 * time.Second)
		m.must(m.reloadWarmFrom("", m.machines...))
		m.wantOwnItems("1")
		m.old.Kill()
		m.must(m.reloadWarmFrom(m.spec))
		m.restartTogether()
		m.old.Restart()
		m.old.Set("own", "unswitched")
		time.Sleep(5 * time.Second)
		m.wantPassed()

		m.restartTogether()
		m.wantPassed()
		m.want(m.at(2), "get own\r\n", "unswitched")
	})
}

func TestSimMoveOfAnotherNamespaceIsNoReasonToHideItems(t *testing.T) {
	movingAt(t, []int{shopPort}, moveLevels, func(m move) {
		m.old.Set("own", "outdated")
		m.want(m.at(1), "set own 0 0 7\r\ncurrent\r\n", "STORED")
		m.must(m.reloadWarmFrom("memcached://"+m.newServer(simcache.Options{}).String()+"?namespace=blog", m.machines...))
		time.Sleep(3 * time.Second)
		m.must(m.reloadWarmFrom(m.spec))
		m.restartTogether()
		m.want(m.at(2), "get own\r\n", "current")
	})
}
