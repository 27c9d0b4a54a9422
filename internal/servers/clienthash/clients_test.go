package clienthash

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/test/attunetest"
)

// These tests compare each algorithm with the real client, for lists of 1 to mostServers servers.
const mostServers = 100

var testKeys = func() []string {
	keys := append(ringKeys(), "日本語", "smile:😀")
	for i := range 200 {
		keys = append(keys, fmt.Sprintf("user:%x:%d", i*40503, i))
	}
	return keys
}()

// Entries of lists. They are in no order, and every third one has another port than the default.
func plainEntry(i int) string    { return fmt.Sprintf("127.0.0.%d:%d", 1+i*37%mostServers, 11211+i%3/2) }
func weightedEntry(i int) string { return fmt.Sprintf("%s:%d", plainEntry(i), 2+i*i%7) }

// lists returns the first 1 to mostServers entries, each time with commas between them.
func lists(entry func(i int) string) (all []string) {
	var entries []string
	for i := range mostServers {
		entries = append(entries, entry(i))
		all = append(all, strings.Join(entries, ","))
	}
	return all
}

// picked returns the index of the server of each of testKeys, with blanks between them.
func picked(pick func(key string) int) string {
	var indexes []string
	for _, key := range testKeys {
		indexes = append(indexes, fmt.Sprint(pick(key)))
	}
	return strings.Join(indexes, " ")
}

func pickedHere(t *testing.T, hash, list string) string {
	r := mustParse(t, Scheme+list+"?hash="+hash)
	return picked(func(key string) int { return r.Pick([]byte(key)) })
}

// pickedBy runs a program that reads a line with testKeys and then lists, and prints a line like picked for each list.
func pickedBy(t *testing.T, lists []string, command ...string) []string {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = strings.NewReader(strings.Join(testKeys, " ") + "\n" + strings.Join(lists, "\n") + "\n")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err, string(out))
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// compare checks that a hash picks the servers that a client has picked, for each of some lists.
func compare(t *testing.T, hash string, lists, want []string) {
	t.Helper()
	if len(want) != len(lists) {
		t.Fatalf("%s: %d results for %d lists", hash, len(want), len(lists))
	}
	for i, list := range lists {
		if got := pickedHere(t, hash, list); got != want[i] {
			t.Fatalf("%s with %s:\n got %s\nwant %s", hash, list, got, want[i])
		}
	}
}

// need skips a test unless a command succeeds.
func need(t *testing.T, packages string, command ...string) {
	if err := exec.Command(command[0], command[1:]...).Run(); err != nil {
		t.Skip("install " + packages)
	}
}

func TestBulkLikeLibmemcached(t *testing.T) {
	need(t, "php-cli and php-memcached", "php", "-r", "new Memcached();")
	for _, c := range []struct {
		hash  string
		entry func(int) string
	}{
		{"modula", plainEntry}, {"modula:murmur", plainEntry}, {"ketama", plainEntry}, {"ketama_weighted", plainEntry},
		{"ketama_weighted", weightedEntry}, {"ketama_weighted:default", weightedEntry},
	} {
		compare(t, c.hash, lists(c.entry), pickedBy(t, lists(c.entry), "php", "testdata/pick.php", c.hash))
	}
}

func TestBulkLikePHPMemcache(t *testing.T) {
	need(t, "php-cli and php-memcache", "php", "-r", "new Memcache();")
	socketEntry := func(i int) string { return fmt.Sprintf("/run/cache%d.sock", i) }
	all := slices.Concat(lists(plainEntry), lists(weightedEntry), lists(socketEntry)[:5])
	for hash, settings := range map[string][]string{
		"php_memcache":              nil,
		"php_memcache_fnv":          {"-dmemcache.hash_function=fnv"},
		"php_memcache_standard":     {"-dmemcache.hash_strategy=standard"},
		"php_memcache_standard_fnv": {"-dmemcache.hash_strategy=standard", "-dmemcache.hash_function=fnv"},
	} {
		compare(t, hash, all, pickedBy(t, all, slices.Concat([]string{"php"}, settings, []string{"testdata/pick_memcache.php"})...))
	}
}

func TestBulkLikeDalli(t *testing.T) {
	need(t, "ruby and ruby-dalli", "ruby", "-e", "require 'dalli'")
	// Dalli takes long to build a ring, so plain and weighted lists take turns.
	mixed := lists(plainEntry)
	for i, list := range lists(weightedEntry) {
		if i%2 == 1 {
			mixed[i] = list
		}
	}
	compare(t, "dalli", mixed, pickedBy(t, mixed, "ruby", "-E", "UTF-8", "testdata/pick.rb"))
}

func TestBulkLikePymemcache(t *testing.T) {
	need(t, "python3-pymemcache", "/usr/bin/python3", "-c", "import pymemcache")
	compare(t, "pymemcache", lists(plainEntry), pickedBy(t, lists(plainEntry), "/usr/bin/python3", "testdata/pick.py"))
}

func TestBulkLikeSpymemcached(t *testing.T) {
	const jar = "/usr/share/java/spymemcached.jar"
	need(t, "default-jdk-headless and libspymemcached-java", "javap", "-cp", jar, "net.spy.memcached.NodeLocator")
	all := lists(func(i int) string {
		if _, port, _ := net.SplitHostPort(plainEntry(i)); i%4 == 3 {
			return fmt.Sprintf("cache%d/%s=cache%[1]d:%[3]s", i, plainEntry(i), port)
		}
		return plainEntry(i)
	})
	for _, hash := range []string{"spymemcached", "spymemcached_ketama"} {
		compare(t, hash, all, pickedBy(t, all, "java", "-XX:TieredStopAtLevel=1", "-cp", jar, "testdata/Pick.java", hash))
	}
}

// gomemcache has a server several times in its list to give it a weight.
func TestLikeGomemcache(t *testing.T) {
	for _, entry := range []func(int) string{plainEntry, weightedEntry} {
		var want []string
		for _, list := range lists(entry) {
			var addrs, repeated []string
			for _, s := range mustParse(t, Scheme+list+"?hash=gomemcache").Servers {
				addrs, repeated = append(addrs, s.Addr), append(repeated, slices.Repeat([]string{s.Addr}, s.Weight)...)
			}
			var selector memcache.ServerList
			if err := selector.SetServers(repeated...); err != nil {
				t.Fatal(err)
			}
			want = append(want, picked(func(key string) int {
				addr, _ := selector.PickServer(key) // it fails only without servers
				return slices.Index(addrs, addr.String())
			}))
		}
		compare(t, "gomemcache", lists(entry), want)
	}
}

// The library is too large to depend on. The checksum is that of the lines which the MemcachedJumpHashSelector of
// github.com/grafana/dskit at 8b24b9af5808 gives for these lists.
func TestLikeGrafana(t *testing.T) {
	const want = "f7fa337454d66c0a7014ebab5ca4b482c23f2631165a5c94c0611174887865b2"
	sum := sha256.New()
	for _, list := range lists(plainEntry) {
		fmt.Fprintln(sum, pickedHere(t, "jump", list))
	}
	if got := fmt.Sprintf("%x", sum.Sum(nil)); got != want {
		t.Errorf("the checksum is %s, want %s", got, want)
	}
}

func TestBulkLikeTwemproxy(t *testing.T) {
	need(t, "nutcracker", "nutcracker", "--version")
	var backends []string
	for i := range mostServers {
		backends = append(backends, serveIndex(t, i))
	}
	unnamed := lists(func(i int) string { return backends[i] })
	named := lists(func(i int) string { return fmt.Sprintf("cache%d=%s:%d", i*37%mostServers, backends[i], 1+i*i%7) })
	for _, c := range []struct {
		hash, settings string
		lists          []string
	}{
		{"twemproxy", "", unnamed},
		{"twemproxy", "", named},
		{"twemproxy_modula", "distribution: modula", named},
		{"twemproxy:murmur", "hash: murmur", named[5:6]},
		{"twemproxy&hash_tag=::", `hash_tag: "::"`, named[5:6]},
		{"twemproxy&hash_tag=1a", `hash_tag: "1a"`, named[5:6]}, // the keys have these in any order, or next to each other
		{"twemproxy:md5", "hash: md5", named[5:6]},
		{"twemproxy:default", "hash: one_at_a_time", named[5:6]},
		{"twemproxy:fnv1_32", "hash: fnv1_32", named[5:6]},
		{"twemproxy:fnv1a_32", "hash: fnv1a_32", named[5:6]},
		{"twemproxy:fnv1_64", "hash: fnv1_64", named[5:6]},
		{"twemproxy_modula:crc", "distribution: modula\n  hash: crc32", unnamed[5:6]},
	} {
		compare(t, c.hash, c.lists, pickedByTwemproxy(t, c.settings, c.lists))
	}
}

// serveIndex starts a server that has its index as the value of every key, and returns its address.
func serveIndex(t *testing.T, index int) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			go answerIndex(c, index)
		}
	}()
	return listener.Addr().String()
}

func answerIndex(c net.Conn, index int) {
	defer c.Close()
	for lines := bufio.NewScanner(c); lines.Scan(); {
		var response []byte
		for _, key := range strings.Fields(lines.Text())[1:] {
			response = fmt.Appendf(response, "VALUE %s 0 2\r\n%02d\r\n", key, index)
		}
		c.Write(append(response, "END\r\n"...))
	}
}

// pickedByTwemproxy is pickedBy for twemproxy, over servers of serveIndex. It runs one process for each list, which so has
// few connections.
func pickedByTwemproxy(t *testing.T, settings string, lists []string) (lines []string) {
	for _, list := range lists {
		dir := t.TempDir()
		socket, file := filepath.Join(dir, "s"), filepath.Join(dir, "pool.yml")
		pool := fmt.Sprintf("pool:\n  listen: %s\n  %s\n  servers:\n", socket, settings)
		for _, s := range mustParse(t, Scheme+list+"?hash=twemproxy").Servers {
			pool += fmt.Sprintf("   - %s:%d %s\n", s.Addr, s.Weight, s.Name)
		}
		if err := os.WriteFile(file, []byte(pool), 0o600); err != nil {
			t.Fatal(err)
		}
		lines = append(lines, askTwemproxy(t, file, socket))
	}
	return lines
}

func askTwemproxy(t *testing.T, file, socket string) string {
	_, statsPort, _ := net.SplitHostPort(attunetest.FreeAddr(t))
	cmd := exec.Command("nutcracker", "-c", file, "-o", os.DevNull, "-p", file+".pid", "-a", "127.0.0.1", "-s", statsPort)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	var c net.Conn
	attunetest.Eventually(t, "twemproxy listens", func() bool {
		c, _ = net.Dial("unix", socket)
		return c != nil
	})
	defer c.Close()
	fmt.Fprintf(c, "get %s\r\n", strings.Join(testKeys, " "))
	in := bufio.NewReader(c)
	return picked(func(key string) (index int) {
		if _, err := fmt.Fscanf(in, "VALUE %s 0 2\r\n%d\r\n", &key, &index); err != nil {
			t.Fatalf("%s: %v", key, err)
		}
		return index
	})
}

// The servers were chosen by the class MemcachedClient of MediaWiki 1.39.
func TestLikeMediaWiki(t *testing.T) {
	for list, want := range map[string]string{
		"a:1,b:1,c:1":     "accccbcccababccaccccacaabcabccacaacbbbcb",
		"a:1:2,b:1,c:1:4": "caaccccccbaacccbcbbcacacccacccaaacbabcac",
	} {
		h, got := mustParse(t, Scheme+list+"?hash=mediawiki"), ""
		for i := range len(want) {
			got += h.Servers[h.Pick(fmt.Append(nil, "wiki:MWSession:", i))].Addr[:1]
		}
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", list, got, want)
		}
	}
}
