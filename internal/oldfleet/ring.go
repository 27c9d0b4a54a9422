package oldfleet

import (
	"cmp"
	"crypto/md5"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"strings"
)

// The distribution of keys must match that of each client exactly: on another server the key
// would not be found. The code below was compared with the libraries themselves, see
// ring_test.go.

// digests are the hash functions of libmemcached, with the names of pylibmc and php-memcached.
var digests = map[string]func(key []byte) uint32{
	"default":  oneAtATime,
	"md5":      func(key []byte) uint32 { return md5Part(key, 0) },
	"crc":      func(key []byte) uint32 { return crc32.ChecksumIEEE(key) >> 16 & 0x7fff },
	"fnv1_32":  func(key []byte) uint32 { return uint32(fnv(key, 2166136261, 16777619, false)) },
	"fnv1a_32": func(key []byte) uint32 { return uint32(fnv(key, 2166136261, 16777619, true)) },
	"fnv1_64":  func(key []byte) uint32 { return uint32(fnv(key, 0xcbf29ce484222325, 0x100000001b3, false)) },
	"fnv1a_64": func(key []byte) uint32 { return uint32(fnv(key, 0xcbf29ce484222325, 0x100000001b3, true)) },
}

// signed converts a byte like C's char on x86, as libmemcached does. ASCII keys have the same
// hash everywhere.
func signed(b byte) uint64 { return uint64(int64(int8(b))) }

// oneAtATime is the hash function of that name by Bob Jenkins.
func oneAtATime(key []byte) uint32 {
	var h uint32
	for _, b := range key {
		h += uint32(signed(b))
		h += h << 10
		h ^= h >> 6
	}
	h += h << 3
	h ^= h >> 11
	return h + h<<15
}

// fnv is the hash function by Fowler, Noll and Vo.
func fnv(key []byte, h, prime uint64, xorFirst bool) uint64 {
	for _, b := range key {
		if xorFirst {
			h = (h ^ signed(b)) * prime
		} else {
			h = h*prime ^ signed(b)
		}
	}
	return h
}

// md5Part returns one of the four numbers in the MD5 sum of b.
func md5Part(b []byte, part int) uint32 {
	sum := md5.Sum(b)
	p := sum[4*part:]
	return uint32(p[0]) | uint32(p[1])<<8 | uint32(p[2])<<16 | uint32(p[3])<<24
}

// ring maps keys to servers.
type ring struct {
	servers int
	digest  func(key []byte) uint32
	points  []point // in order; nil: the digest modulo the number of servers
	prefix  []byte  // of keys, not hashed
}

// point is the end of a section of the circle, which belongs to a server.
type point struct {
	at     uint32
	server int
}

// hashes are the values of the option hash.
var hashes = []string{"modula", "ketama", "ketama_weighted", "gomemcache"}

// newRing returns the ring of servers for a hash option, such as ketama:md5.
func newRing(addrs []string, hash, prefix string) (*ring, error) {
	r := &ring{servers: len(addrs), prefix: []byte(prefix)}
	hash, digest, given := strings.Cut(hash, ":")
	if !slices.Contains(hashes, hash) {
		return nil, fmt.Errorf("hash=%s: want %s: how the clients of these servers choose one of them", hash, strings.Join(hashes, ", "))
	}
	if given && hash == "gomemcache" {
		return nil, fmt.Errorf("hash=%s:%s: gomemcache has only one hash function", hash, digest)
	}
	if !given {
		digest = "default"
		if hash == "ketama_weighted" {
			digest = "md5"
		}
	}
	r.digest = digests[digest]
	if r.digest == nil {
		return nil, fmt.Errorf("hash=%s:%s: want default, md5, crc, fnv1_32, fnv1a_32, fnv1_64 or fnv1a_64 after the colon", hash, digest)
	}
	switch hash {
	case "gomemcache":
		r.digest = crc32.ChecksumIEEE
	case "ketama":
		r.circle(addrs, 100, func(name []byte, add func(uint32)) { add(r.digest(name)) })
	case "ketama_weighted":
		r.circle(addrs, weightedNames(len(addrs)), func(name []byte, add func(uint32)) {
			for part := range 4 {
				add(md5Part(name, part))
			}
		})
	}
	return r, nil
}

// weightedNames returns how many names each of some servers of equal weight has on the circle. That should be
// 40, but libmemcached computes it from the server's share in 32-bit floats, and gets 39 for 25 servers, for example.
func weightedNames(servers int) int {
	share := 1 / float32(servers)
	return int(float32(share*40) * float32(servers))
}

// circle gives each server points that depend on its name, in which the default port is omitted.
func (r *ring) circle(addrs []string, names int, points func(name []byte, add func(at uint32))) {
	for i, addr := range addrs {
		if host, port, err := net.SplitHostPort(addr); err == nil && port == "11211" {
			addr = host
		} else if err == nil {
			addr = host + ":" + port // without the brackets of IPv6
		}
		for n := range names {
			points(fmt.Appendf(nil, "%s-%d", addr, n), func(at uint32) { r.points = append(r.points, point{at, i}) })
		}
	}
	slices.SortFunc(r.points, func(a, b point) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.server, b.server)) })
}

// pick returns the index of the server for key.
func (r *ring) pick(key []byte) int {
	if r.servers == 1 {
		return 0
	}
	if len(r.prefix) > 0 && len(key) > len(r.prefix) && string(key[:len(r.prefix)]) == string(r.prefix) {
		key = key[len(r.prefix):]
	}
	h := r.digest(key)
	if r.points == nil {
		return int(h % uint32(r.servers))
	}
	i, _ := slices.BinarySearchFunc(r.points, h, func(p point, h uint32) int { return cmp.Compare(p.at, h) })
	return r.points[i%len(r.points)].server
}
