package keyspace

// Tag returns the text between the first opening brace and the next closing brace, or nil if there is no such text.
func Tag(key []byte) []byte {
	for i, c := range key {
		if c != '{' {
			continue
		}
		for n, c := range key[i+1:] {
			if c == '}' && n > 0 {
				return key[i+1:][:n]
			} else if c == '}' {
				return nil
			}
		}
		return nil
	}
	return nil
}
