package status

import (
	"strconv"
	"time"
)

// Millis is a duration in milliseconds.
type Millis int64

// MillisOf truncates d.
func MillisOf(d time.Duration) Millis { return Millis(d.Milliseconds()) }

// Duration converts m.
func (m Millis) Duration() time.Duration { return time.Duration(m) * time.Millisecond }

// Count is a number that may be unknown. As text, an unknown one is empty.
type Count struct {
	N     uint64
	Known bool
}

// CountOf returns a known Count.
func CountOf(n uint64) Count { return Count{n, true} }

func (c Count) String() string {
	if !c.Known {
		return ""
	}
	return strconv.FormatUint(c.N, 10)
}

// MarshalText implements encoding.TextMarshaler.
func (c Count) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText takes anything but a number for unknown.
func (c *Count) UnmarshalText(text []byte) error {
	n, err := strconv.ParseUint(string(text), 10, 64)
	*c = Count{n, err == nil}
	return nil
}

// Span is a duration that may be unknown. As text, an unknown one is empty.
type Span struct {
	time.Duration
	Known bool
}

// SpanOf returns a known Span.
func SpanOf(d time.Duration) Span { return Span{d, true} }

func (s Span) String() string {
	if !s.Known {
		return ""
	}
	return s.Duration.String()
}

// MarshalText implements encoding.TextMarshaler.
func (s Span) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText takes anything but a duration for unknown.
func (s *Span) UnmarshalText(text []byte) error {
	d, err := time.ParseDuration(string(text))
	*s = Span{d, err == nil}
	return nil
}

// Figure is a number of a sample, or None if negative. It is encoded with four digits, as a page
// has thousands of them.
type Figure float32

// None is a figure that is not known.
const None Figure = -1

// MarshalJSON implements json.Marshaler.
func (f Figure) MarshalJSON() ([]byte, error) {
	if f < 0 {
		return []byte("null"), nil
	}
	return strconv.AppendFloat(nil, float64(f), 'g', 4, 32), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (f *Figure) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		*f = None
		return nil
	}
	v, err := strconv.ParseFloat(string(text), 32)
	*f = Figure(v)
	return err
}
