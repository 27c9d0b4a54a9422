package config

import (
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/internal/servers/clienthash"
)

// edited returns d after some lines were written into its file.
func edited(t *testing.T, d Declaration, lines ...string) Declaration {
	for _, line := range lines {
		var err error
		key, value, _ := strings.Cut(line, " =")
		value = strings.TrimSpace(value)
		switch key {
		case "consistency":
			d.LevelFrom = key
			d.Level, err = consistency.ParseLevel(value)
		case "shards":
			d.Shards, err = strconv.Atoi(value)
		case "keyspaces":
			d.Keyspaces, err = keyspace.ParseTable(value)
		case "client-hashing":
			d.ClientHashing = nil
			if value != "" {
				d.ClientHashing, err = clienthash.Parse(value)
			}
		}
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	return d
}

func TestAdvisedLinesEndEveryDifference(t *testing.T) {
	const hashing = "memcached://a:1,b:1?hash=ketama"
	files := []Declaration{{Level: consistency.Eventual, Shards: 1}}
	for _, line := range []string{
		"consistency = linearizable", "shards = 4", "client-hashing = " + hashing,
		"keyspaces = img: memory=50%", `keyspaces = "" level=causal`, `keyspaces = a, "" client-hashing=` + hashing,
	} {
		for _, file := range files {
			files = append(files, edited(t, file, line))
		}
	}
	for _, founder := range files {
		cluster := founder.Table()
		for _, file := range files {
			levelIsTrue := file.LevelFrom == "" || file.Level.String() == cluster.Find("").Level
			agree := levelIsTrue && file.Table().String() == cluster.String()
			text, lines := file.Difference(cluster, true)
			if (text == "") != agree {
				t.Fatalf("%+v in the cluster %v: %q", file, cluster, text)
			}
			if now := edited(t, file, lines...); !agree && now.Shards == 1 && now.Keyspaces == nil {
				t.Fatalf("with %q, a new cluster has no map", lines)
			}
			if text, _ := edited(t, file, lines...).Difference(cluster, true); text != "" {
				t.Fatalf("%+v in the cluster %v, after %q: %s", file, cluster, lines, text)
			}
		}
	}
}

func TestDataDirNeedsNoLineForTheShards(t *testing.T) {
	grown := keyspace.Table{}.Complete("linearizable", 16)
	for name, c := range map[string]struct {
		config  Config
		cluster keyspace.Table
		warns   bool
	}{
		"data-dir":         {Config{DataDir: "d", Shards: 1}, grown, false},
		"an older number":  {Config{DataDir: "d", Shards: 4}, grown, false},
		"no data-dir":      {Config{Shards: 1}, grown, true},
		"disposable files": {Config{DataDir: "d", DataIsDisposable: true, Shards: 1}, grown, true},
		"another level":    {Config{DataDir: "d", Shards: 1}, keyspace.Table{}.Complete("causal", 16), true},
		"another keyspace": {Config{DataDir: "d", Shards: 1}, keyspace.Table{{Prefix: "s:"}}.Complete("linearizable", 16), true},
	} {
		c.config.Level = consistency.Linearizable
		if text, _ := c.config.Difference(c.cluster, true); (text != "") != c.warns {
			t.Errorf("%s: got %q", name, text)
		}
	}
}
