package clienthash

import (
	"bytes"
	"cmp"
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"
)

// function hashes a key.
type function = func(key []byte) uint32

// picker is an algorithm that is built for a list of servers.
type picker struct {
	pick func(key []byte) int     // returns the index of the server of a key
	rank func(key []byte) float64 // see [Sample]; nil if the algorithm is not consistent
}

// algorithm is a way to choose a server.
type algorithm struct {
	name string
	// function is the name of its default hash function; empty if the function cannot be chosen.
	function string
	weights  bool // servers may have weights
	// mostWeight, unless 0, limits the sum of the weights, as the ring grows with it.
	mostWeight int
	// byPosition is set if the order of the list decides, and not the names of the servers.
	byPosition bool
	build      func(servers []Server, hash function) picker
}

var algorithms = []algorithm{
	{name: "modula", function: "default", byPosition: true, build: modulo},
	{name: "ketama", function: "default", build: ketama},
	{name: "ketama_weighted", function: "md5", weights: true, build: weightedKetama},
	{name: "gomemcache", weights: true, byPosition: true, build: func(s []Server, _ function) picker { return modulo(s, crc32.ChecksumIEEE) }},
	{name: "dalli", weights: true, build: dalli},
	{name: "pymemcache", build: rendezvous},
	{name: "spymemcached", byPosition: true, build: func(s []Server, _ function) picker { return modulo(s, javaHashCode) }},
	{name: "spymemcached_ketama", build: spyKetama},
	{name: "twemproxy", function: "fnv1a_64", weights: true, build: weightedKetama},
	{name: "twemproxy_modula", function: "fnv1a_64", weights: true, build: sortedModulo},
	{name: "jump", build: sortedJump},
	{name: "mediawiki", weights: true, byPosition: true, build: func(s []Server, _ function) picker { return modulo(s, mediaWikiHash) }},
	{name: "php_memcache", weights: true, mostWeight: phpMostWeight, build: phpConsistent(crc32.ChecksumIEEE)},
	{name: "php_memcache_fnv", weights: true, mostWeight: phpMostWeight, build: phpConsistent(functions["fnv1a_32"])},
	{name: "php_memcache_standard", weights: true, byPosition: true, build: phpStandard(crc32.ChecksumIEEE)},
	{name: "php_memcache_standard_fnv", weights: true, byPosition: true, build: phpStandard(functions["fnv1a_32"])},
}

func algorithmNames() string {
	var names []string
	for _, a := range algorithms {
		names = append(names, a.name)
	}
	return strings.Join(names, ", ")
}

// lookUp returns the algorithm and the hash function for a value of the option hash, such as ketama:md5.
func lookUp(hash string) (*algorithm, function, error) {
	name, functionName, chosen := strings.Cut(hash, ":")
	i := slices.IndexFunc(algorithms, func(a algorithm) bool { return a.name == name })
	if i < 0 {
		return nil, nil, fmt.Errorf("hash=%q: want %s: how the clients of these servers choose one of them", name, algorithmNames())
	}
	a := &algorithms[i]
	switch {
	case !chosen:
		return a, functions[a.function], nil
	case a.function == "":
		return nil, nil, fmt.Errorf("hash=%q: %s has only one hash function", hash, name)
	case functions[functionName] == nil:
		return nil, nil, fmt.Errorf("hash=%q: want default, md5, crc, fnv1_32, fnv1a_32, fnv1_64, fnv1a_64 or murmur after the colon", hash)
	}
	return a, functions[functionName], nil
}

// check returns why the algorithm would not treat a server as its clients do, or nil.
func (a *algorithm) check(s Server) error {
	_, err := netip.ParseAddrPort(s.Addr)
	switch {
	case s.Weight != 1 && a.name == "ketama":
		return errors.New("with weights, libmemcached hashes as ketama_weighted:default")
	case s.Weight != 1 && !a.weights:
		return errors.New("these clients have no weights")
	case a.name == "spymemcached_ketama" && s.Name == "" && err != nil:
		return errors.New("these clients hash a host name together with its IP address: write host/IP:port=host:port")
	}
	return nil
}

// Hashes returns the values of the option hash: all algorithms with their default function, and then with the others.
func Hashes() []string {
	var plain, others []string
	for _, a := range algorithms {
		plain = append(plain, a.name)
		for _, name := range slices.Sorted(maps.Keys(functions)) {
			if a.function != "" && name != a.function {
				others = append(others, a.name+":"+name)
			}
		}
	}
	return append(plain, others...)
}

// ByPosition reports whether the order of the servers decides which one has a key, and not their names.
func (h *Hashing) ByPosition() bool {
	a, _, _ := lookUp(h.Hash) // New has checked it
	return a.byPosition
}

// Pick returns the index of the server for a key, as it is sent to that server. The first call computes the ring, which
// takes some milliseconds for a hundred servers.
func (h *Hashing) Pick(key []byte) int { return h.build().pick(h.hashed(key)) }

func (h *Hashing) build() *picker {
	h.built.Do(func() {
		a, hash, _ := lookUp(h.Hash) // New has checked it
		h.picker = a.build(h.Servers, hash)
	})
	return &h.picker
}

// hashed returns the part of a key that clients hash.
func (h *Hashing) hashed(key []byte) []byte {
	if n := len(h.Prefix); len(key) > n && string(key[:n]) == h.Prefix {
		key = key[n:]
	}
	return h.tagged(key)
}

// tagged returns the text between the first opening byte of Tag and the next closing one, or else the whole key.
func (h *Hashing) tagged(key []byte) []byte {
	if h.Tag == "" {
		return key
	}
	begin := bytes.IndexByte(key, h.Tag[0]) + 1
	length := bytes.IndexByte(key[begin:], h.Tag[1])
	if begin == 0 || length < 1 {
		return key
	}
	return key[begin : begin+length]
}

// label returns the name of a server, or else its address without the brackets of IPv6.
func (s Server) label() string {
	if host, port, err := net.SplitHostPort(s.Addr); s.Name == "" && err == nil {
		return host + ":" + port
	}
	return cmp.Or(s.Name, s.Addr)
}

// shortLabel is like label, but omits the default port, as libmemcached and twemproxy do.
func (s Server) shortLabel() string {
	return cmp.Or(s.Name, strings.TrimSuffix(s.label(), ":11211"))
}

func totalWeight(servers []Server) (sum int) {
	for _, s := range servers {
		sum += s.Weight
	}
	return sum
}

// point is a point on the hash ring. The section of the ring that ends at it belongs to its server.
type point struct {
	at     uint32
	server int
}

// circle returns a picker that assigns a key to the server of the next point on the ring. If points are equal, the one
// that is earlier in points wins.
func circle(points []point, hash function) picker {
	slices.SortStableFunc(points, func(a, b point) int { return cmp.Compare(a.at, b.at) })
	next := func(at uint32) point {
		i, _ := slices.BinarySearchFunc(points, at, func(p point, h uint32) int { return cmp.Compare(p.at, h) })
		return points[i%len(points)]
	}
	sections := sync.OnceValue(func() map[int][]uint32 { return sectionsOf(points) })
	return picker{
		pick: func(key []byte) int { return next(hash(key)).server },
		rank: func(key []byte) float64 {
			at := hash(key)
			end := next(at)
			return shareBeyond(sections()[end.server], end.at-at)
		},
	}
}

// modulo picks the server by the hash modulo the number of servers. A server of weight n counts as n consecutive
// servers.
func modulo(servers []Server, hash function) picker {
	var points []point
	total := uint32(0)
	for i, s := range servers {
		total += uint32(s.Weight)
		points = append(points, point{total - 1, i})
	}
	return picker{pick: circle(points, func(key []byte) uint32 { return hash(key) % total }).pick}
}

// ketama is the consistent distribution of libmemcached.
func ketama(servers []Server, hash function) picker {
	var points []point
	for i, s := range servers {
		for n := range 100 {
			points = append(points, point{hash(fmt.Appendf(nil, "%s-%d", s.shortLabel(), n)), i})
		}
	}
	return circle(points, hash)
}

// appendMD5Points appends four points of a server for each of the texts label-0, label-1 and so on. labels is the
// number of these texts.
func appendMD5Points(points []point, server int, label string, labels int) []point {
	for n := range labels {
		for _, at := range md5Parts(fmt.Appendf(nil, "%s-%d", label, n)) {
			points = append(points, point{at, server})
		}
	}
	return points
}

// weightedKetama is the distribution of libketama, as libmemcached and twemproxy implement it.
func weightedKetama(servers []Server, hash function) picker {
	var points []point
	total := totalWeight(servers)
	for i, s := range servers {
		// With equal weights, labels should be 40. But those libraries compute in 32-bit floats, and get 39 for 25
		// servers, for example.
		share := float32(s.Weight) / float32(total)
		labels := int(float32(share*40) * float32(len(servers)))
		points = appendMD5Points(points, i, s.shortLabel(), labels)
	}
	return circle(points, hash)
}

// spyKetama is the KetamaNodeLocator of spymemcached.
func spyKetama(servers []Server, _ function) picker {
	var points []point
	for i, s := range slices.Backward(servers) { // if points are equal, spymemcached keeps the later server
		points = appendMD5Points(points, i, s.label(), 40)
	}
	return circle(points, functions["md5"])
}

// dalli is the ring of Dalli. Dalli assigns a key to the previous point, so this circle is its mirror image.
func dalli(servers []Server, _ function) picker {
	var points []point
	total := int64(totalWeight(servers))
	for i, s := range servers {
		for n := range int64(len(servers)) * 160 * int64(s.Weight) / total {
			sum := sha1.Sum(fmt.Appendf(nil, "%s:%d", s.label(), n))
			points = append(points, point{^binary.BigEndian.Uint32(sum[:]), i})
		}
	}
	return circle(points, func(key []byte) uint32 { return ^crc32.ChecksumIEEE(key) })
}

// phpMostWeight keeps the ring of [phpConsistent] below two million points.
const phpMostWeight = 10_000

// phpConsistent is the strategy consistent of PHP's extension memcache. That divides its ring into 1,024 buckets, and picks a
// bucket by the hash of a key. So a key has no rank.
func phpConsistent(hash function) func([]Server, function) picker {
	const buckets = 1024
	return func(servers []Server, _ function) picker {
		var points []point
		for i, s := range servers {
			for n := range 160 * s.Weight {
				points = append(points, point{hash(fmt.Appendf(nil, "%s-%d", s.phpLabel(), n)), i})
			}
		}
		bucketOf := func(key []byte) uint32 { return hash(key) % buckets * (math.MaxUint32 / buckets) }
		return picker{pick: circle(points, bucketOf).pick}
	}
}

// phpLabel is like label, for PHP's extension memcache. That hashes the host as it is written, and the port 0 for a socket.
func (s Server) phpLabel() string {
	if s.Name == "" && strings.HasPrefix(s.Addr, "/") {
		return "unix://" + s.Addr + ":0"
	}
	return cmp.Or(s.Name, s.Addr)
}

// phpStandard is the strategy standard of PHP's extension memcache.
func phpStandard(hash function) func([]Server, function) picker {
	return func(servers []Server, _ function) picker {
		return modulo(servers, func(key []byte) uint32 { return max(hash(key)>>16&0x7fff, 1) })
	}
}

// rendezvous is the HashClient of pymemcache, for keys of type str: the server with the highest score has the key.
func rendezvous(servers []Server, _ function) picker {
	labels := make([]string, len(servers))
	for i, s := range servers {
		labels[i] = s.label()
	}
	winner := func(key []byte) (best int, top uint32) {
		// Each label is written directly before the key.
		text := make([]byte, 2*maxText, 3*maxText)
		keyAt := len(text)
		text = append(text, '-')
		for r := range characters(key) {
			text = append(text, byte(r)) // pymemcache hashes the lowest byte of each character
		}
		for i, label := range labels {
			scored := text[keyAt-len(label):]
			copy(scored, label)
			score := murmur3(scored)
			if score > top || (score == top && label > labels[best]) {
				best, top = i, score
			}
		}
		return best, top
	}
	return picker{
		pick: func(key []byte) int {
			best, _ := winner(key)
			return best
		},
		rank: func(key []byte) float64 {
			_, top := winner(key)
			return math.Pow((float64(top)+1)/(1<<32), float64(len(servers))) // the chance that no score is higher
		},
	}
}

// sorted builds a picker over the servers sorted by compare. The picker returns indexes into the original list.
func sorted(servers []Server, compare func(a, b Server) int, build func(sorted []Server) picker) picker {
	ordered := slices.SortedStableFunc(slices.Values(servers), compare)
	indexes := make([]int, len(servers))
	for i, s := range ordered {
		indexes[i] = slices.Index(servers, s)
	}
	inner := build(ordered)
	return picker{pick: func(key []byte) int { return indexes[inner.pick(key)] }, rank: inner.rank}
}

// sortedModulo is the distribution modula of twemproxy, which sorts its servers by the length and the text of their names.
func sortedModulo(servers []Server, hash function) picker {
	compare := func(a, b Server) int {
		return cmp.Or(len(a.shortLabel())-len(b.shortLabel()), cmp.Compare(a.shortLabel(), b.shortLabel()))
	}
	return sorted(servers, compare, func(servers []Server) picker { return modulo(servers, hash) })
}

var digits = regexp.MustCompile(`[0-9]+`)

// sortedJump is the selector of Grafana's dskit, which sorts its servers in natural order: digits in their names are
// compared as numbers.
func sortedJump(servers []Server, _ function) picker {
	padded := make(map[Server]string)
	for _, s := range servers {
		padded[s] = digits.ReplaceAllStringFunc(s.label(), func(number string) string { return fmt.Sprintf("%020s", number) })
	}
	compare := func(a, b Server) int { return cmp.Compare(padded[a], padded[b]) }
	return sorted(servers, compare, func(servers []Server) picker {
		return picker{
			pick: func(key []byte) int {
				bucket, _ := jump(xxhash.Sum64(key), len(servers))
				return bucket
			},
			rank: func(key []byte) float64 {
				_, next := jump(xxhash.Sum64(key), len(servers))
				return 1 - float64(len(servers))/next
			},
		}
	})
}
