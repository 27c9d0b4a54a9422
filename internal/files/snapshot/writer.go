package snapshot

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
)

// Writer writes a snapshot. It must not be used after an error.
type Writer struct {
	w       io.Writer
	crc     uint32
	block   []byte // head and added records
	records int64
}

// NewWriter begins a snapshot. It fails only if w fails.
func NewWriter(w io.Writer, h *Header) (*Writer, error) {
	out := &Writer{w: w, block: make([]byte, headLen, headLen+blockSize+sumLen)}
	if err := out.write([]byte(firstLine)); err != nil {
		return nil, err
	}
	return out, out.putJSON(kindHeader, h)
}

// Add adds an item. It does not keep the slices of rec. It fails if the underlying writer fails, or if a Reader would
// reject the record.
func (w *Writer) Add(rec *Record) error {
	if n := len(rec.Key); n < 1 || n > MaxKey || len(rec.Value) > MaxValue {
		return fmt.Errorf("key of %d and value of %d bytes cannot be in a snapshot", n, len(rec.Value))
	}
	if len(w.block) > headLen && len(w.block)+fixedLen+len(rec.Key)+len(rec.Value) > headLen+blockSize {
		if err := w.flush(); err != nil {
			return err
		}
	}
	var state byte
	if rec.Stale {
		state |= stateStale
	}
	if rec.Leased {
		state |= stateLeased
	}
	b := append(w.block, uint8(len(rec.Key)), state)
	b = le.AppendUint32(b, rec.Flags)
	b = le.AppendUint64(b, uint64(rec.Expires))
	b = le.AppendUint32(b, uint32(len(rec.Value)))
	b = append(b, rec.Key...)
	w.records++
	if len(rec.Value) < blockSize {
		w.block = append(b, rec.Value...)
		return nil
	}
	w.block = b
	return w.flush(rec.Value...)
}

// flush writes the block of records, and a value that is too large to be copied into it.
func (w *Writer) flush(value ...byte) error {
	b := w.block
	if len(b) == headLen {
		return nil
	}
	b[0] = kindRecords
	le.PutUint32(b[1:], uint32(len(b)-headLen+len(value)))
	w.block = b[:headLen]
	if err := w.write(b); err != nil {
		return err
	}
	if err := w.write(value); err != nil {
		return err
	}
	return w.sum()
}

// Close ends the snapshot. missing is as in [Summary]. Close fails only if the underlying writer fails.
func (w *Writer) Close(missing int64) error {
	if err := w.flush(); err != nil {
		return err
	}
	return w.putJSON(kindEnd, &Summary{Records: w.records, Missing: missing})
}

// Fail ends an incomplete snapshot, with the reason for its readers. It fails only if the underlying writer fails.
func (w *Writer) Fail(why error) error {
	text := why.Error()
	return w.put(kindFailed, []byte(text[:min(len(text), maxText)]))
}

// putJSON writes a block whose body is v as JSON.
func (w *Writer) putJSON(kind byte, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return w.put(kind, text)
}

// put writes a complete block without records.
func (w *Writer) put(kind byte, body []byte) error {
	b := le.AppendUint32([]byte{kind}, uint32(len(body)))
	if err := w.write(append(b, body...)); err != nil {
		return err
	}
	return w.sum()
}

// sum writes the checksum so far. It is not part of the next one, as the checksum of any data
// followed by its own checksum is constant.
func (w *Writer) sum() error {
	_, err := w.w.Write(le.AppendUint32(nil, w.crc))
	return err
}

func (w *Writer) write(b []byte) error {
	w.crc = crc32.Update(w.crc, castagnoli, b)
	_, err := w.w.Write(b)
	return err
}
