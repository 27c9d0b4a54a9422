package codec

import "slices"

// MayPin reports whether a decoded value may be retained in the memory of its frame or log entry. The rest of that buffer
// then stays in memory, too, and is counted nowhere. Both sizes are in bytes.
func MayPin(bufferSize, valueSize int) bool { return bufferSize <= valueSize+valueSize/32 }

// Retainable returns a value that was decoded from a buffer of bufferSize bytes, or a copy of it unless [MayPin] holds.
func Retainable(value []byte, bufferSize int) []byte {
	if MayPin(bufferSize, len(value)) {
		return value
	}
	return slices.Clip(slices.Clone(value)) // make would clear the memory first
}
