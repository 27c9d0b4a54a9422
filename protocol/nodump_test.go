package protocol

import "testing"

// The replies are those of memcached -X.
func TestNoDump(t *testing.T) {
	for line, want := range map[string]string{
		"stats cachedump 1 0": noCachedump, "stats cachedump": noCachedump, "stats detail dump": noDetail,
		"lru_crawler metadump all": noMetadump, "lru_crawler mgdump 99": noMgdump, "stats": "", "stats items": "",
	} {
		p, r := Parser{NoDump: true}, Request{}
		if _, err := p.Next([]byte(line+"\r\n"), &r); err != nil || r.reply != want || r.Kind == Dump {
			t.Errorf("%s: %q, %v; want %q", line, r.reply, err, want)
		}
	}
}
