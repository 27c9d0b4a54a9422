package oldfleet

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/test/simcache"
	"github.com/attunekv/attune/test/simnet"
)

// imitate returns a fleet with a simulated server for each of some options.
func imitate(t *testing.T, options ...simcache.Options) (*Fleet, []*simcache.Server) {
	var servers []*simcache.Server
	var addrs []string
	for i, o := range options {
		s := simcache.Start(simnet.Of(t), netip.AddrFrom4([4]byte{127, 9, 2, byte(i + 1)}), o)
		t.Cleanup(s.Kill)
		servers, addrs = append(servers, s), append(addrs, s.String())
	}
	f, err := Open("memcached://" + strings.Join(addrs, ",") + "?hash=modula")
	if err != nil {
		t.Fatal(err)
	}
	f.SetDialer(simnet.Dialer(t))
	t.Cleanup(f.Close)
	return f, servers
}

func eachRelease(t *testing.T, test func(t *testing.T, o simcache.Options)) {
	for _, release := range simcache.Releases {
		t.Run(release, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) { test(t, simcache.Options{Release: release}) })
		})
	}
}

func (s *Server) wantStatus(t *testing.T, key string, op attune.Op, want attune.Status) attune.Result {
	t.Helper()
	r := s.pass([]byte(key), op)
	res := r.Result(0)
	if res.Status != want {
		t.Fatalf("%+v of %q: got %+v, want %v", op, key, res, want)
	}
	return res
}

func TestParseRelease(t *testing.T) {
	for line, want := range map[string]release{
		"VERSION 1.6.9":                   1_006_009,
		"VERSION 1.5.22 Ubuntu":           1_005_022,
		"VERSION 1.6.13-5-g1234":          1_006_013,
		"VERSION 1.6.0 DF":                otherServer,
		"VERSION 2.0.0":                   otherServer,
		"VERSION UNKNOWN":                 otherServer,
		"ERROR Too many open connections": unknownRelease,
	} {
		if got, err := parseRelease(line); got != want || (err != nil) != (want == unknownRelease) {
			t.Errorf("%q: got %v, %v; want %v", line, got, err, want)
		}
	}
}

func TestEveryReleaseStoresValuesAndExecutesNone(t *testing.T) {
	eachRelease(t, func(t *testing.T, o simcache.Options) {
		f, old := imitate(t, o)
		s, value := f.Servers[0], []byte("text\r\nflush_all\r\n")
		old[0].Set("bystander", "v")
		s.wantStatus(t, "passed", attune.Op{Verb: attune.Set, Value: value}, attune.Stored)
		for _, key := range []string{"exported", "control\x10character"} {
			if r := s.do(Set, key, Item{Value: value}); !r.Found {
				t.Errorf("set of %q: %v", key, r.Err)
			}
		}
		for _, key := range []string{"passed", "exported", "control\x10character"} {
			look, get := s.do(Look, key, Item{}), s.do(Get, key, Item{})
			if !look.Found || string(get.Item.Value) != string(value) {
				t.Errorf("%q: look has %v, and get %q, %v", key, look.Err, get.Item.Value, get.Err)
			}
		}
		if old[0].Value("bystander") == nil {
			t.Error("a value was executed")
		}
		if r := s.do(Delete, "a blank", Item{}); r.Err != nil { // an error would make the cluster give the server up
			t.Error(r.Err)
		}
	})
}

func TestEveryReleaseDeletesByCAS(t *testing.T) {
	eachRelease(t, func(t *testing.T, o simcache.Options) {
		f, old := imitate(t, o)
		s := f.Servers[0]
		old[0].Set("k", "v")
		cas := s.wantStatus(t, "k", attune.Op{Verb: attune.Get}, attune.Hit).Item.CAS
		remove := func(cas uint64) attune.Op { return attune.Op{Verb: attune.Delete, Mode: attune.IfCAS, Compare: cas} }
		s.wantStatus(t, "k", remove(cas+1), attune.Exists)
		s.wantStatus(t, "k", remove(cas), attune.Deleted)
		s.wantStatus(t, "k", remove(cas), attune.NotFound)
	})
}

func TestEveryReleaseKeepsAnItemThatExpiresAfter2038(t *testing.T) {
	const late = math.MaxInt32 + 1000
	eachRelease(t, func(t *testing.T, o simcache.Options) {
		f, old := imitate(t, o)
		s := f.Servers[0]
		want := int64(math.MaxInt32)
		if o.Release == "1.6.47" {
			want = late
		}
		for name, r := range map[string]Request{
			"export":     {Verb: Set, Item: Item{TTL: late}},
			"set":        {Verb: Pass, Op: &attune.Op{Verb: attune.Set, Exptime: late}},
			"touch":      {Verb: Pass, Op: &attune.Op{Verb: attune.Touch, Exptime: late}, Dialect: Text},
			"gat":        {Verb: Pass, Op: &attune.Op{Verb: attune.Get, Mode: attune.Retime, Exptime: late}, Dialect: Text},
			"meta touch": {Verb: Pass, Op: &attune.Op{Verb: attune.Touch, Exptime: late}},
		} {
			old[0].Set("k", "v")
			r.Server, r.Key = s, []byte("k")
			Do([]Request{r})
			if got := s.do(Get, "k", Item{}); !got.Found || time.Now().Unix()+got.Item.TTL != want {
				t.Errorf("after %s: found=%v, with a ttl of %d", name, got.Found, got.Item.TTL)
			}
		}
	})
}

func TestEveryReleaseShowsAWrongHash(t *testing.T) {
	eachRelease(t, func(t *testing.T, o simcache.Options) {
		f, old := imitate(t, o, o)
		for i := range 100 {
			old[0].Set(fmt.Sprint("k", i), "v")
		}
		if got, err := f.CheckHash(t.Context()); err != nil || got.Listed != 100 || !got.Wrong() {
			t.Errorf("got %+v, %v", got, err)
		}
	})
}

func TestServerBeforeMetaCommandsGetsNoRequest(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		f, old := imitate(t, simcache.Options{Release: "1.5.22"})
		old[0].Set("bystander", "v")
		for range 2 * downAfter { // the cause stays known
			r := f.Servers[0].do(Set, "k", Item{Value: []byte("flush_all")})
			if !errors.Is(r.Err, ErrTooOld) || !strings.Contains(r.Err.Error(), "1.5.22") {
				t.Fatal(r.Err)
			}
		}
		if old[0].Value("bystander") == nil {
			t.Error("a value was executed")
		}
	})
}

func TestProveImport(t *testing.T) {
	const incomplete, impossible = "not all items can be copied", "no import is possible"
	for name, c := range map[string]struct {
		second      simcache.Options
		killed      int // servers, from the end
		full, force string
	}{
		"healthy":     {second: simcache.Options{Release: "1.6.9"}},
		"too old":     {second: simcache.Options{Release: "1.5.22"}, full: "memcached 1.5.22", force: "memcached 1.5.22"},
		"no mg":       {second: simcache.Options{Rejects: "mg"}, full: impossible, force: impossible},
		"no listing":  {second: simcache.Options{Release: "1.6.6"}, full: incomplete},
		"one is down": {killed: 1, full: incomplete},
		"all down":    {killed: 2, full: impossible, force: impossible},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				f, old := imitate(t, simcache.Options{}, c.second)
				old[1].Set("k", "v")
				for _, s := range old[len(old)-c.killed:] {
					s.Kill()
				}
				for partial, want := range map[bool]string{false: c.full, true: c.force} {
					err := f.ProveImport(t.Context(), partial)
					if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
						t.Errorf("with partial=%v: got %v, want %q", partial, err, want)
					}
				}
			})
		})
	}
}

func TestListedKeysThatAllMissProveNoImport(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		f, _ := imitate(t, simcache.Options{})
		var keys [][]byte
		for i := range provenKeys {
			keys = append(keys, fmt.Append(nil, i))
		}
		if err := f.Servers[0].readOneOf(t.Context(), keys); !errors.Is(err, errUnreadable) {
			t.Errorf("got %v", err)
		}
		if err := f.Servers[0].readOneOf(t.Context(), keys[:3]); err != nil { // a few items may just have expired
			t.Error(err)
		}
	})
}
