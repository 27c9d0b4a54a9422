package clienthash

import (
	"crypto/md5"
	"encoding/binary"
	"hash/crc32"
	"iter"
	"math/bits"
	"unicode/utf16"
	"unicode/utf8"
)

// functions are the hash functions that libmemcached and twemproxy share, with the names of pylibmc and php-memcached.
var functions = map[string]func(key []byte) uint32{
	"default":  oneAtATime,
	"md5":      func(key []byte) uint32 { return md5Parts(key)[0] },
	"crc":      func(key []byte) uint32 { return crc32.ChecksumIEEE(key) >> 16 & 0x7fff },
	"fnv1_32":  func(key []byte) uint32 { return uint32(fnv(key, 2166136261, 16777619, false)) },
	"fnv1a_32": func(key []byte) uint32 { return uint32(fnv(key, 2166136261, 16777619, true)) },
	"fnv1_64":  func(key []byte) uint32 { return uint32(fnv(key, 0xcbf29ce484222325, 0x100000001b3, false)) },
	"fnv1a_64": func(key []byte) uint32 { return uint32(fnv(key, 0xcbf29ce484222325, 0x100000001b3, true)) },
	"murmur":   murmur2,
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

// md5Parts returns the MD5 sum of b as four numbers.
func md5Parts(b []byte) (parts [4]uint32) {
	sum := md5.Sum(b)
	for i := range parts {
		parts[i] = binary.LittleEndian.Uint32(sum[4*i:])
	}
	return parts
}

// mediaWikiHash returns the first four bytes of the MD5 sum as a big-endian number, without its highest bit.
func mediaWikiHash(key []byte) uint32 {
	sum := md5.Sum(key)
	return binary.BigEndian.Uint32(sum[:]) & 0x7fffffff
}

// tail returns up to three bytes as a little-endian number.
func tail(b []byte) (n uint32) {
	for i, c := range b {
		n |= uint32(c) << (8 * i)
	}
	return n
}

// murmur2 is MurmurHash2 by Austin Appleby, with the seed that libmemcached derives from the length.
func murmur2(key []byte) uint32 {
	const m = 0x5bd1e995
	length := uint32(len(key))
	h := 0xdeadbeef*length ^ length
	for ; len(key) >= 4; key = key[4:] {
		k := binary.LittleEndian.Uint32(key) * m
		h = h*m ^ (k^k>>24)*m
	}
	if len(key) > 0 {
		h = (h ^ tail(key)) * m
	}
	h = (h ^ h>>13) * m
	return h ^ h>>15
}

// murmur3 is the 32-bit MurmurHash3 by Austin Appleby, with the seed 0.
func murmur3(data []byte) uint32 {
	scramble := func(k uint32) uint32 { return bits.RotateLeft32(k*0xcc9e2d51, 15) * 0x1b873593 }
	h, length := uint32(0), uint32(len(data))
	for ; len(data) >= 4; data = data[4:] {
		h = bits.RotateLeft32(h^scramble(binary.LittleEndian.Uint32(data)), 13)*5 + 0xe6546b64
	}
	h ^= scramble(tail(data)) ^ length
	h = (h ^ h>>16) * 0x85ebca6b
	h = (h ^ h>>13) * 0xc2b2ae35
	return h ^ h>>16
}

// characters returns the characters of a key in UTF-8. A conversion to a string would allocate.
func characters(key []byte) iter.Seq[rune] {
	return func(yield func(rune) bool) {
		for rest := key; len(rest) > 0; {
			r, size := utf8.DecodeRune(rest)
			if !yield(r) {
				return
			}
			rest = rest[size:]
		}
	}
}

// javaHashCode is String.hashCode of Java, for a key in UTF-8.
func javaHashCode(key []byte) (h uint32) {
	for r := range characters(key) {
		if utf16.RuneLen(r) == 2 {
			high, low := utf16.EncodeRune(r)
			h, r = 31*h+uint32(high), low
		}
		h = 31*h + uint32(r)
	}
	return h
}

// jump returns the bucket of a key, counted from 0 (J. Lamping, E. Veach: "A Fast, Minimal Memory, Consistent Hash
// Algorithm", 2014). With more than next buckets, the key would be in another one.
func jump(key uint64, buckets int) (bucket int, next float64) {
	for {
		key = key*2862933555777941757 + 1
		next = float64(bucket+1) * (float64(1<<31) / float64(key>>33+1))
		if next >= float64(buckets) {
			return bucket, next
		}
		bucket = int(next)
	}
}
