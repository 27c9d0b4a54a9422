package protocol

// FirstKey returns the probable key of the first command in b, as a part of b, or nil. It is much
// cheaper than [Parser.Next], for hints such as a prefetch, which may be wrong.
func FirstKey(b []byte) []byte {
	if len(b) > 0 && b[0] == binaryMagic {
		if len(b) < binHeader {
			return nil
		}
		from := binHeader + int(b[4])
		to := from + int(b[2])<<8 + int(b[3])
		if from == to || to > len(b) {
			return nil
		}
		return b[from:to]
	}
	from := 0
	for i, c := range b {
		switch {
		case c > ' ':
		case from > 0:
			return b[from:i]
		case c != ' ': // the line ends after the command word
			return nil
		default:
			from = i + 1
		}
	}
	return nil
}
